// The error of every conversion from or to JSON, and the limits that all of them keep. No server header.
#pragma once

#include <stdexcept>
#include <string>
#include <utility>

namespace outbox::json {

constexpr std::size_t max_bytes = std::size_t{256} << 20;
constexpr std::size_t max_values = 2'000'000;

// All texts are UTF-8.
struct Error : std::runtime_error {
  // unsupported: the schema may be valid, but only another build of outbox can use it.
  enum class Kind : unsigned char { bad_schema, not_json, misfit, bad_bytes, limit, unsupported };
  // `what` is a sentence in lower case that quotes nothing of the data, so it may go to logs and alerts. For a misfit it names the
  // path, the type that was expected and the type that was found.
  Error(Kind kind, const std::string& what) : Error(kind, what, what) {}
  Error(Kind kind, const std::string& what, std::string with_values)
      : std::runtime_error(what), kind(kind), with_values(std::move(with_values)) {}
  Kind kind;
  std::string with_values;  // The same sentence for whoever passed the data: it quotes the value, and keys in the path.
};

[[noreturn]] inline void exceed(const std::string& what) { throw Error(Error::Kind::limit, what); }

}  // namespace outbox::json
