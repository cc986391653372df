// Where and why a JSON value does not fit a type, and the sentence that says so.
#pragma once

#include "format/avro/scalar.hpp"

namespace outbox::avro {

struct Misfit {
  enum class Why : unsigned char { value, missing, unknown, repeated, bad_default };
  struct Step {
    std::string_view name;
    std::int64_t index = -1;
    bool is_data = false;  // The name is not the schema's: it is the key of a map, or an unknown field.
  };
  enum class Values : bool { hidden, quoted };

  Why why = Why::value;
  const Type* type = nullptr;
  const Value* value = nullptr;
  std::vector<Step> path;  // The innermost step is the first.

  [[nodiscard]] std::string text(Values values) const {
    std::string result = "$";
    for (auto i = path.size(); i-- > 0;) result += text_of(path[i], values);
    if (why == Why::unknown) return result + ": expected a field of " + describe(*type) + ", found an unknown one";
    if (why == Why::repeated) return result + ": expected once, found twice";
    result.append(": expected ").append(describe(*type)).append(", found ");
    if (why == Why::missing) return result + "nothing, and the field has no default";
    if (why == Why::bad_default) result += "nothing, and the schema's default does not fit: ";
    if (values == Values::hidden) return result + kind_of(*value);
    return result + (value->kind == Json::string ? in_quotes(value->text) : clipped(value->text));
  }

  static const char* kind_of(const Value& value) {
    constexpr const char* kinds[] = {"null", "a boolean", "a number", "a string", "an array", "an object"};
    return kinds[static_cast<std::size_t>(value.kind)];
  }

  static std::string text_of(const Step& step, Values values) {
    if (step.is_data && values == Values::hidden) return ".*";
    if (step.index >= 0) return std::string("[").append(std::to_string(step.index)).append("]");
    const bool plain = !step.name.empty() && std::all_of(step.name.begin(), step.name.end(), [](char c) {
      return is_digit(c) || c == '_' || ((c | 0x20) >= 'a' && (c | 0x20) <= 'z');
    });
    return std::string(".").append(plain ? clipped(step.name) : in_quotes(step.name));
  }
};

}  // namespace outbox::avro
