// A connection of a user's session to a source, beside the relay's own. Its calls wait, and can be cancelled. C++ code.
#pragma once

#include <optional>
#include <string_view>

#include "relay/link.hpp"

namespace outbox::compare {

class SourceSession {
 public:
  explicit SourceSession(std::string source);

  // The answer is in binary format. An error of the source is raised here, with its SQLSTATE.
  relay::Answer ask(const relay::Request& request) {
    send(request);
    return receive();
  }
  // The two halves of ask(), so that both sides can work at once.
  void send(const relay::Request& request);
  relay::Answer receive();

 private:
  [[noreturn]] void raise(const relay::Trouble& trouble) const;

  std::string source_;
  relay::Sockets sockets_;
  std::optional<relay::Link> link_;
};

// nullopt for NULL, and for a field that the answer does not have.
inline std::optional<std::string_view> field_of(const relay::Answer& answer, int row, int column) {
  const PGresult* result = answer.get();
  if (row >= PQntuples(result) || column >= PQnfields(result) || PQgetisnull(result, row, column) != 0)
    return std::nullopt;
  return std::string_view(PQgetvalue(result, row, column), PQgetlength(result, row, column));
}

inline std::string text_in(const relay::Answer& answer, int row, int column) {
  return std::string(field_of(answer, row, column).value_or(""));
}

}  // namespace outbox::compare
