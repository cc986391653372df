// Gives a function those parts of a record or an answer that it declares, in the types that it declares (binding.sql). Server code.
#pragma once

#include <span>

#include "base/pg/sql.hpp"

namespace outbox::consume {

// Lifetime: the memory context in which it is made.
class Binding {
 public:
  // By position.
  Binding() = default;
  // As the extension's owner.
  Binding(Oid function, const char* kind);

  // Whether the function names the key, the payload or the headers.
  [[nodiscard]] bool takes_content() const;
  // Raises an error with SQLSTATE OX005 if the key or the payload cannot be converted.
  [[nodiscard]] std::span<const pg::Value> bind(std::span<const pg::Value> record) const;

 private:
  std::span<const int32> places_;  // in outbox._known_arguments, for each argument
  Oid* types_ = nullptr;
};

}  // namespace outbox::consume
