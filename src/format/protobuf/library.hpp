// All that differs between the versions of libprotobuf. Version 22 has replaced the library's own logging and strings by those of Abseil.
// Since then a failed check in the library aborts the process, so whatever could fail one must be refused before the library gets it.
#pragma once

#include <google/protobuf/descriptor.pb.h>
#include <google/protobuf/io/tokenizer.h>

#include <string>
#include <string_view>

#include "format/avro/schema.hpp"

#define OUTBOX_PROTOBUF_HAS_ABSEIL (GOOGLE_PROTOBUF_VERSION >= 4022000)
// Earlier versions have editions as an experiment at most.
#define OUTBOX_PROTOBUF_HAS_EDITIONS (GOOGLE_PROTOBUF_VERSION >= 5027000)

#if OUTBOX_PROTOBUF_HAS_ABSEIL
#include <absl/log/globals.h>
#include <absl/strings/escaping.h>
#else
#include <google/protobuf/stubs/logging.h>
#include <google/protobuf/stubs/strutil.h>
#endif

namespace outbox::protobuf {

namespace pb = google::protobuf;
using json::Error;

// Like "3.21" or "35.1". Since version 22 the first of the three numbers is not part of a release's name.
inline std::string library_version() {
  constexpr int version =
      OUTBOX_PROTOBUF_HAS_ABSEIL ? GOOGLE_PROTOBUF_VERSION % 1'000'000 : GOOGLE_PROTOBUF_VERSION / 1000;
  return std::to_string(version / 1000) + "." + std::to_string(version % 1000);
}

// Keeps the first error of the tokenizer, the parser or a pool.
class FirstError final : public pb::io::ErrorCollector, public pb::DescriptorPool::ErrorCollector {
 public:
  std::string text;

 private:
#if OUTBOX_PROTOBUF_HAS_ABSEIL
  void RecordError(int line, int /*column*/, absl::string_view what) override { note(line, std::string(what)); }
  void RecordError(absl::string_view /*file*/, absl::string_view element, const pb::Message* /*descriptor*/,
                   ErrorLocation /*location*/, absl::string_view what) override {
    note(std::string(element), std::string(what));
  }
#else
  void AddError(int line, int /*column*/, const std::string& what) override { note(line, what); }
  void AddError(const std::string& /*file*/, const std::string& element, const pb::Message* /*descriptor*/,
                ErrorLocation /*location*/, const std::string& what) override {
    note(element, what);
  }
#endif

  void note(int line, const std::string& what) { note("line " + std::to_string(line + 1), what); }
  void note(const std::string& where, const std::string& what) {
    if (text.empty()) text = where + ": " + what;
  }
};

// guarded() runs a call of libprotobuf, which would write to stderr about its input.
#if OUTBOX_PROTOBUF_HAS_ABSEIL

using absl::Base64Unescape;

template <class F>
auto guarded(Error::Kind /*kind*/, F&& call) {
  // Another extension in the process may use Abseil too, so the level is restored.
  struct Silence {
    absl::LogSeverityAtLeast before = absl::MinLogLevel();
    Silence() { absl::SetMinLogLevel(absl::LogSeverityAtLeast::kFatal); }
    ~Silence() { absl::SetMinLogLevel(before); }
  } const silence;
  return call();
}

#else

using pb::Base64Unescape;

template <class F>
auto guarded(Error::Kind kind, F&& call) {
  const pb::LogSilencer silencer;
  try {
    return call();
  } catch (const pb::FatalException&) {
    throw Error(kind, "a check in libprotobuf has failed");
  }
}

#endif

// Whether the field keeps a number for which its enum has no name.
inline bool is_open_enum(const pb::FieldDescriptor& field) {
#if GOOGLE_PROTOBUF_VERSION >= 4023000
  return !field.legacy_enum_field_treated_as_closed();
#else
  return field.file()->syntax() == pb::FileDescriptor::SYNTAX_PROTO3;
#endif
}

// Like "2023", for a descriptor whose syntax is "editions". Empty if the library does not know the edition.
inline std::string edition_of([[maybe_unused]] const pb::FileDescriptorProto& file) {
#if OUTBOX_PROTOBUF_HAS_EDITIONS
  if (file.has_edition()) return pb::Edition_Name(file.edition()).substr(std::string_view("EDITION_").size());
#endif
  return {};
}

}  // namespace outbox::protobuf
