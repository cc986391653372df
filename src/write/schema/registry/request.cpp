// Gets a question, puts it to the addresses of the registry in turn, hands on the first answer that another try would not change.
#include "write/schema/registry/request.hpp"

#include <optional>
#include <thread>

#include "base/kafka/log.hpp"
#include "base/kafka/login/text.hpp"
#include "base/kafka/words.hpp"
#include "base/net/http.hpp"
#include "write/schema/registry/login.hpp"

namespace outbox::schema {

namespace {

namespace words = kafka::words;
using kafka::Property;

// They come without a slash at the end.
std::vector<std::string> registry_urls(std::string_view list) {
  std::vector<std::string> urls;
  while (!list.empty()) {
    const std::size_t end = std::min(list.find(','), list.size());
    std::string_view url = words::trim(list.substr(0, end));
    while (url.ends_with('/')) url.remove_suffix(1);
    if (!url.empty()) urls.emplace_back(url);
    list.remove_prefix(std::min(end + 1, list.size()));
  }
  return urls;
}

// An answer may repeat a secret, so secrets are masked while they are whole, and the text is cut afterwards.
RegistryFailure registry_failure(const std::vector<Property>& options, long status, const std::string& what) {
  constexpr std::size_t longest = 1100;
  const std::string login = registry_option(options, "basic.auth.user.info");
  std::string as_sent = kafka::base64url(login);
  std::ranges::replace(as_sent, '-', '+');
  std::ranges::replace(as_sent, '_', '/');
  std::vector<Property> secrets = options;
  secrets.emplace_back("password", login.substr(login.find(':') + 1));
  secrets.emplace_back("password", as_sent);
  std::string text = kafka::Scrubber(secrets)(what);
  if (text.size() > longest) text.replace(longest, std::string::npos, "...");
  std::ranges::replace_if(
      text, [](char c) { return c < ' ' || c > '~'; }, ' ');
  return {status, text};
}

// Without `body` it is a GET. The caller fills in the URL.
net::HttpRequest registry_request(const std::vector<Property>& options, const std::string& body) {
  net::HttpRequest request{.whom = "the Schema Registry", .url = "", .form = body, .largest_answer_kb = 4096};
  request.headers.emplace_back("Accept: application/vnd.schemaregistry.v1+json, application/json");
  if (!body.empty()) {
    request.method = "POST";
    request.headers.emplace_back("Content-Type: application/vnd.schemaregistry.v1+json");
  }
  const std::string login = registry_option(options, "basic.auth.user.info");
  if (const std::string token = registry_option(options, "bearer.auth.token"); !token.empty()) {
    request.headers.push_back("Authorization: Bearer " + token);
  } else {
    request.user = login.substr(0, login.find(':'));
    request.password = login.substr(std::min(request.user.size() + 1, login.size()));
  }
  for (const auto& [header, name] : {std::pair{"target-sr-cluster: ", "bearer.auth.logical.cluster"},
                                     std::pair{"Confluent-Identity-Pool-Id: ", "bearer.auth.identity.pool.id"}})
    if (const std::string value = registry_option(options, name); !value.empty())
      request.headers.push_back(header + value);
  request.tls = {.ca_location = registry_option(options, "schema.registry.ssl.ca.location"),
                 .ca_pem = registry_option(options, "schema.registry.ssl.ca.pem"),
                 .certificate_pem = registry_option(options, "schema.registry.ssl.certificate.pem"),
                 .key_pem = registry_option(options, "schema.registry.ssl.key.pem")};
  return request;
}

void pause_unless_stopped(int milliseconds, const std::atomic<bool>& stopped) {
  constexpr int step = 10;
  for (; milliseconds > 0 && !stopped; milliseconds -= step)
    std::this_thread::sleep_for(std::chrono::milliseconds(step));
}

// An address that gives no answer is not asked again, since that may have taken ten seconds.
net::HttpAnswer best_registry_answer(const std::vector<Property>& options, const RegistryQuestion& question,
                                     const std::atomic<bool>& stopped) {
  net::HttpRequest request = registry_request(options, question.body);
  std::vector<std::string> urls = registry_urls(registry_option(options, "schema.registry.url"));
  std::string problem = "the server has no option \"schema.registry.url\"";
  std::optional<net::HttpAnswer> last;
  for (const int pause_ms : {0, 100, 300, 900}) {
    if (!urls.empty()) pause_unless_stopped(pause_ms, stopped);
    for (auto url = urls.begin(); url != urls.end();) {
      request.url = *url + question.path;
      try {
        last = net::answer_to(request, stopped);
        const long status = last->status;
        if (status != 408 && status != 429 && status < 500 && (status != 404 || !question.must_exist)) return *last;
        ++url;
      } catch (const net::HttpFailure& failure) {
        problem = failure.what();
        url = urls.erase(url);
      }
    }
  }
  if (!last) throw registry_failure(options, 0, problem);
  return *last;
}

}  // namespace

RegistryJson ask_registry(const std::vector<Property>& given, const RegistryQuestion& question,
                          const std::atomic<bool>& stopped) {
  std::vector<Property> options;
  try {
    options = with_registry_login(given, stopped);
  } catch (const kafka::LoginFailure& failure) {
    throw registry_failure(given, 0, std::string("the login to the Schema Registry has failed: ") + failure.what());
  }
  const net::HttpAnswer answer = best_registry_answer(options, question, stopped);
  if (answer.status == 401 || answer.status == 403) note_refused_token();
  RegistryJson json = RegistryJson::parse(answer.body, nullptr, false);
  if (answer.status == 200) return json;
  const bool has_message = json.contains("message") && json["message"].is_string();
  const std::string said(words::trim(has_message ? json["message"].get<std::string>() : answer.body));
  // A proxy or a wrong path gives a 404 as well. The registry's codes for what it does not have are 40401 to 40403.
  const bool is_not_found = json.contains("error_code") && json["error_code"] > 40400 && json["error_code"] < 40500;
  throw registry_failure(options, answer.status == 404 && !is_not_found ? 0 : answer.status,
                         "the Schema Registry has answered with status " + std::to_string(answer.status) +
                             (said.empty() ? "" : ": " + said));
}

}  // namespace outbox::schema
