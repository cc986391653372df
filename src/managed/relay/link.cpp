#include "managed/relay/link.hpp"

#include <linux/tcp.h>
#include <netdb.h>
#include <sys/epoll.h>

#include <algorithm>
#include <array>
#include <cstring>

namespace outbox::relay {

namespace {

using namespace std::chrono_literals;

// Takes a list of libpq's apart. There is one element at least.
std::vector<std::string> take_list(Options& options, const char* name) {
  std::vector<std::string> list(1);
  for (const char c : options[name])
    if (c == ',')
      list.emplace_back();
    else
      list.back() += c;
  options.erase(name);
  return list;
}

net::Task<net::Resolved> begin_lookup(const std::string& name) {
  addrinfo hints{};
  hints.ai_socktype = SOCK_STREAM;
  return net::begin_lookup(name, "", hints);
}

std::deque<std::string> as_numbers(const addrinfo* list) {
  std::deque<std::string> numbers;
  std::array<char, NI_MAXHOST> text{};
  for (; list; list = list->ai_next)
    if (getnameinfo(list->ai_addr, list->ai_addrlen, text.data(), text.size(), nullptr, 0, NI_NUMERICHOST) == 0)
      numbers.emplace_back(text.data());
  return numbers;
}

// libpq buffers whatever a server announces. The kernel counts it; over a Unix socket this is 0.
std::uint64_t bytes_received(int socket) {
  tcp_info info{};
  socklen_t size = sizeof info;
  return getsockopt(socket, IPPROTO_TCP, TCP_INFO, &info, &size) == 0 ? info.tcpi_bytes_received : 0;
}

Trouble refusal(const PGresult* result) {
  const auto field = [result](int name) {
    const char* value = PQresultErrorField(result, name);
    return printable(value ? value : "");
  };
  const std::string sqlstate = field(PG_DIAG_SQLSTATE);
  const std::string message =
      sqlstate.empty() ? printable(PQresultErrorMessage(result)) : field(PG_DIAG_MESSAGE_PRIMARY);
  if (sqlstate.empty() || sqlstate.starts_with("57P"))
    return {Code::source_unreachable, "the connection was lost: " + message};
  std::string advice = printable(field(PG_DIAG_MESSAGE_DETAIL) + " " + field(PG_DIAG_MESSAGE_HINT));
  if (sqlstate == "3F000" || sqlstate == "42883")
    advice = "Run outbox-events.sql in that database, or outbox-source.sql if it has had that or publishes tables.";
  if (sqlstate == "55P03") advice = "Somebody has locked a table of the schema outbox there.";
  if (sqlstate == "42501") advice = "Call outbox.grant_relay() there, for the role of the conninfo.";
  return {Code::source_refuses, "the source says: " + message + ". " + advice};
}

}  // namespace

std::string printable(std::string_view text) {
  std::string line;
  for (const char c : text.substr(0, 400)) {
    const auto byte = static_cast<unsigned char>(c);
    if (byte > ' ')
      line += byte < 127 ? c : '?';
    else if (!line.empty() && line.back() != ' ')
      line += ' ';
  }
  if (line.ends_with(' ')) line.pop_back();
  return line;
}

std::int64_t plausible_time(std::int64_t time) {
  constexpr std::int64_t year = 31'556'952'000'000;
  return std::clamp(time, -30 * year, 970 * year);
}

Sockets::Sockets() : epoll_(epoll_create1(EPOLL_CLOEXEC)) {
  if (epoll_.get() < 0) throw std::runtime_error("could not create an epoll set");
}

void Sockets::poll() const {
  std::array<epoll_event, 256> events{};
  const int count = epoll_wait(fd(), events.data(), events.size(), 0);
  for (int i = 0; i < count; i++)
    if (auto* link = static_cast<Link*>(events[i].data.ptr)) link->is_ready_ = true;
}

void Sockets::watch(int other) const {
  epoll_event event{EPOLLIN, {nullptr}};
  if (epoll_ctl(fd(), EPOLL_CTL_ADD, other, &event) != 0) throw std::runtime_error("could not add to an epoll set");
}

// libpq would block in getaddrinfo(), and without blocking it gives no host a timeout. So it gets one address at a time.
Link::Link(const Sockets& sockets, Options options, std::chrono::milliseconds timeout)
    : sockets_(sockets),
      login_(options),
      options_(std::move(options)),
      timeout_(timeout),
      deadline_(Clock::now() + timeout) {
  const std::vector<std::string> names = take_list(options_, "host");
  const std::vector<std::string> numbers = take_list(options_, "hostaddr");
  const std::vector<std::string> ports = take_list(options_, "port");
  for (std::size_t i = 0; i < std::max(names.size(), numbers.size()); i++) {
    const auto of_host = [i](const std::vector<std::string>& list) { return list[std::min(i, list.size() - 1)]; };
    Host& host = hosts_.emplace_back(Host{of_host(names), of_host(ports), of_host(numbers)});
    if (host.needs_lookup()) host.lookup = begin_lookup(host.name);
  }
  options_.try_emplace("target_session_attrs", "read-write");
  options_.try_emplace("fallback_application_name", "outbox relay");
  options_["client_encoding"] = "UTF8";
}

Link::~Link() { close(); }

Answer Link::step() {
  if (!is_ready_ && Clock::now() < next()) return nullptr;
  // TLS may keep bytes that no socket tells of.
  step_at_ = Clock::now() + (state_ == State::looking_up ? 5ms : 50ms);
  const bool is_ready = std::exchange(is_ready_, false);
  if (state_ == State::looking_up)
    step_lookup();
  else if (state_ == State::asking)
    return step_request();
  else if (state_ == State::idle)
    receive();
  else
    step_connect(is_ready);
  return nullptr;
}

void Link::step_lookup() {
  Host& host = hosts_.front();
  if (!host.lookup.is_started()) {
    addresses_ = {host.number};
    try_next_address("");
  } else if (host.lookup.has_ended()) {
    const net::Resolved found = host.lookup.take();
    addresses_ = as_numbers(found.addresses.get());
    try_next_address(found.error == 0 ? "" : "could not look up \"" + host.name + "\": " + gai_strerror(found.error));
  } else if (Clock::now() >= deadline_) {
    try_next_address("no name server answers for \"" + host.name + "\"");
  }
}

void Link::try_next_address(const std::string& error) {
  close();
  if (!error.empty()) errors_ += (errors_.empty() ? "" : "; ") + printable(error);
  deadline_ = Clock::now() + timeout_;
  if (addresses_.empty()) {
    hosts_.pop_front();
    if (hosts_.empty()) throw Trouble(Code::source_unreachable, errors_);
    state_ = State::looking_up;
    return;
  }
  if (login_.is_earlier_one_running())
    throw Trouble(
        Code::source_refuses,
        "an earlier login has not ended within outbox.source_timeout, and still hashes the password: give the "
        "role a password with fewer SCRAM iterations");
  address_ = addresses_.front();
  look_up_at_ = deadline_;
  std::vector<const char*> names{"host", "hostaddr", "port"};
  std::vector<const char*> values{hosts_.front().name.c_str(), address_.c_str(), hosts_.front().port.c_str()};
  for (const auto& [name, value] : options_) {
    names.push_back(name.c_str());
    values.push_back(value.c_str());
  }
  names.push_back(nullptr);
  values.push_back(nullptr);
  connection_.reset(PQconnectStartParams(names.data(), values.data(), 0), PQfinish);
  addresses_.pop_front();
  if (!connection_) throw std::bad_alloc();
  // The thread of a login may outlive this link, and libpq's own processor would write to the server log.
  const PQnoticeProcessor ignore = [](void* /*link*/, const char* /*text*/) {};
  PQsetNoticeProcessor(connection_.get(), ignore, nullptr);
  state_ = State::connecting;
  // The next step reports a connection that has failed already.
  is_ready_ = PQstatus(connection_.get()) == CONNECTION_BAD;
  if (!is_ready_) watch(EPOLLOUT);
}

void Link::step_connect(bool is_ready) {
  if (state_ == State::connecting && is_ready) {
    // libpq may close its socket and open another one with the same number.
    watch(0);
    if (PQstatus(connection_.get()) == CONNECTION_AWAITING_RESPONSE) {
      login_.begin_step(connection_);
      state_ = State::logging_in;
    } else {
      take_status(PQconnectPoll(connection_.get()));
    }
  }
  if (const auto status = login_.take_step()) take_status(*status);
  if (state_ == State::logging_in) step_at_ = Clock::now() + 5ms;
  if ((state_ == State::connecting || state_ == State::logging_in) && Clock::now() >= deadline_)
    try_next_address("\"" + hosts_.front().name + "\" does not answer within outbox.source_timeout");
}

void Link::take_status(PostgresPollingStatusType status) {
  state_ = State::connecting;
  if (status == PGRES_POLLING_FAILED) return try_next_address(PQerrorMessage(connection_.get()));
  require_within_limit();
  watch(status == PGRES_POLLING_WRITING ? EPOLLOUT : EPOLLIN);
  if (status != PGRES_POLLING_OK) return;
  const PQnoticeReceiver note = [](void* link, const PGresult* notice) {
    const char* text = PQresultErrorField(notice, PG_DIAG_MESSAGE_PRIMARY);
    if (!text) return;
    const char* severity = PQresultErrorField(notice, PG_DIAG_SEVERITY_NONLOCALIZED);
    Notices& notices = static_cast<Link*>(link)->notices_;
    notices[news] |= std::strstr(text, "outbox has news") != nullptr;
    notices[other_rules] |= std::strstr(text, "outbox has other rules") != nullptr;
    notices[standbys] |= std::strstr(text, "outbox has standbys") != nullptr;
    notices[subscriptions] |= std::strstr(text, "outbox has subscriptions") != nullptr;
    notices[warning] |= severity && std::strcmp(severity, "WARNING") == 0;
  };
  PQsetNoticeReceiver(connection_.get(), note, this);
  // Only the fields of an error are read. libpq would make two more copies of them, for its own text.
  PQsetErrorVerbosity(connection_.get(), PQERRORS_SQLSTATE);
  PQsetnonblocking(connection_.get(), 1);
  state_ = State::idle;
}

// After a restore the name leads to a new server, while the old one may stay up. Some name servers answer with only a part of their
// addresses each time, so one answer without ours is no reason to reconnect.
void Link::follow_name() {
  constexpr int enough_lookups = 3;
  Host& host = hosts_.front();
  if (host.lookup.has_ended()) {
    const std::deque<std::string> found = as_numbers(host.lookup.take().addresses.get());
    if (!found.empty()) times_elsewhere_ = std::ranges::count(found, address_) == 0 ? times_elsewhere_ + 1 : 0;
    if (times_elsewhere_ == enough_lookups)
      throw Trouble(Code::source_unreachable, printable("\"" + host.name + "\" no longer leads to " + address_));
  } else if (host.needs_lookup() && !host.lookup.is_started() && look_up_at_ <= Clock::now()) {
    look_up_at_ = Clock::now() + std::min<Clock::duration>(timeout_, 10s);
    host.lookup = begin_lookup(host.name);
  }
}

void Link::send(const Request& request) {
  follow_name();
  std::vector<const char*> values;
  std::vector<int> lengths;
  std::vector<int> formats;
  for (const Parameter& parameter : request.parameters) {
    values.push_back(parameter.format == Parameter::Format::null ? nullptr : parameter.bytes.c_str());
    lengths.push_back(static_cast<int>(parameter.bytes.size()));
    formats.push_back(parameter.format == Parameter::Format::binary ? 1 : 0);
  }
  received_before_ = bytes_received(PQsocket(connection_.get()));
  limit_ = request.limit;
  if (PQsendQueryParams(connection_.get(), request.sql, static_cast<int>(values.size()), nullptr, values.data(),
                        lengths.data(), formats.data(), 1) == 0)
    throw Trouble(Code::source_unreachable, "the connection was lost: " + printable(PQerrorMessage(connection_.get())));
  state_ = State::asking;
  deadline_ = Clock::now() + timeout_;
  step_at_ = Clock::now() + 50ms;
  watch(PQflush(connection_.get()) == 1 ? EPOLLIN | EPOLLOUT : EPOLLIN);
}

void Link::receive() {
  PGconn* connection = connection_.get();
  if (PQconsumeInput(connection) == 0)
    throw Trouble(Code::source_unreachable, "the connection was lost: " + printable(PQerrorMessage(connection)));
  require_within_limit();
  while (PGnotify* notification = PQnotifies(connection)) PQfreemem(notification);
}

void Link::require_within_limit() const {
  const auto most = static_cast<std::uint64_t>(limit_);
  if (bytes_received(PQsocket(connection_.get())) > received_before_ + most)
    throw Trouble(Code::source_refuses,
                  "the source sends more than " + std::to_string(most / 1'000'000) + " MB in one answer");
}

Answer Link::step_request() {
  PGconn* connection = connection_.get();
  receive();
  watch(PQflush(connection) == 1 ? EPOLLIN | EPOLLOUT : EPOLLIN);
  while (PQisBusy(connection) == 0) {
    Answer part(PQgetResult(connection));
    if (!part) {
      state_ = State::idle;
      return std::move(answer_);
    }
    if (const auto status = PQresultStatus(part.get()); status != PGRES_TUPLES_OK && status != PGRES_COMMAND_OK) {
      Trouble trouble = refusal(part.get());
      trouble.error = std::move(part);
      throw Trouble(trouble);
    }
    answer_ = std::move(part);
  }
  if (Clock::now() < deadline_) return nullptr;
  throw Trouble(Code::source_unreachable,
                bytes_received(PQsocket(connection)) > received_before_
                    ? "the connection is too slow for an answer of the source: raise outbox.source_timeout"
                    : "the source does not answer within outbox.source_timeout");
}

// 0: for nothing.
void Link::watch(std::uint32_t events) {
  if (events == events_) return;
  if (events_ == 0) watched_ = PQsocket(connection_.get());
  epoll_event event{events, {this}};
  const int change = events_ == 0 ? EPOLL_CTL_ADD : EPOLL_CTL_MOD;
  (void)epoll_ctl(sockets_.fd(), events == 0 ? EPOLL_CTL_DEL : change, watched_, &event);
  events_ = events;
}

void Link::close() {
  watch(0);
  login_.abandon();
  connection_.reset();
}

}  // namespace outbox::relay
