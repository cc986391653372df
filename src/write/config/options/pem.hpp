// A PEM loses its shape on the way through YAML, JSON, a variable or a properties file. Java does not mind that, but OpenSSL does.
#pragma once

#include <string>

namespace outbox::config {

// Gets a PEM that may be indented, on one line, or have "\n" as two characters. Hands on the lines that OpenSSL reads.
std::string with_pem_lines(std::string pem);

}  // namespace outbox::config
