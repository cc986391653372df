// Gives a function those parts of a record that it declares, in the types that it declares (binding.sql). Server code.
#pragma once

#include <span>

#include "base/pg/sql.hpp"

namespace outbox::consume {

// Lifetime: the memory context in which it is made.
class Binding {
 public:
  // By position.
  Binding() = default;
  // For the function of a subscription. As the extension's owner.
  explicit Binding(Oid function);

  // Raises an error with SQLSTATE OX005 if the key or the payload cannot be converted.
  [[nodiscard]] std::span<const pg::Value> bind(std::span<const pg::Value> record) const;

 private:
  std::span<const int32> places_;  // in outbox._record_arguments, for each argument
  Oid* types_ = nullptr;
};

}  // namespace outbox::consume
