#include "base/net/http.hpp"

#include <sys/mman.h>
#include <sys/stat.h>

#include <array>

#include "base/net/curl.hpp"
#include "base/net/handles.hpp"

namespace outbox::net {

namespace {

struct AnswerRoom {
  std::size_t largest;
  std::string body{};
};

// The room is reserved, so nothing is thrown through libcurl. Taking less than it offers ends the request.
std::size_t keep_answer(char* data, std::size_t, std::size_t size, void* answer) {
  auto& [largest, body] = *static_cast<AnswerRoom*>(answer);
  if (body.size() + size > largest) return 0;
  body.append(data, size);
  return size;
}

void set_pem(CURL* handle, CURLoption option, const std::string& pem) {
  curl_blob blob{const_cast<char*>(pem.data()), pem.size(), CURL_BLOB_COPY};
  if (!pem.empty()) curl_easy_setopt(handle, option, &blob);
}

// The result must outlive the request. libcurl takes the text of a CA only from 7.77 on, so an older one gets a file in memory.
FileDescriptor set_ca_pem(CURL* handle, const std::string& pem) {
#if CURL_AT_LEAST_VERSION(7, 77, 0)
  set_pem(handle, CURLOPT_CAINFO_BLOB, pem);
  return FileDescriptor();
#else
  if (pem.empty()) return FileDescriptor();
  FileDescriptor file(::memfd_create("outbox CA", MFD_CLOEXEC));
  if (::write(file.get(), pem.data(), pem.size()) != std::ssize(pem))
    throw HttpFailure("the certificate of the CA cannot be passed to libcurl");
  curl_easy_setopt(handle, CURLOPT_CAINFO, ("/proc/self/fd/" + std::to_string(file.get())).c_str());
  return file;
#endif
}

void set_tls(CURL* handle, const HttpTls& tls) {
  const std::string& location = tls.ca_location;
  struct stat status {};
  if (!location.empty() && location != "probe") {
    const bool is_folder = ::stat(location.c_str(), &status) == 0 && S_ISDIR(status.st_mode);
    curl_easy_setopt(handle, is_folder ? CURLOPT_CAPATH : CURLOPT_CAINFO, location.c_str());
  }
  set_pem(handle, CURLOPT_SSLCERT_BLOB, tls.certificate_pem);
  set_pem(handle, CURLOPT_SSLKEY_BLOB, tls.key_pem);
  // Without a password OpenSSL would ask at the terminal for that of an encrypted key.
  if (!tls.key_pem.empty()) curl_easy_setopt(handle, CURLOPT_KEYPASSWD, "");
}

void describe(CURL* handle, const HttpRequest& request) {
  curl_easy_setopt(handle, CURLOPT_CUSTOMREQUEST, request.method);
  if (std::string_view(request.method) != "GET") curl_easy_setopt(handle, CURLOPT_POSTFIELDS, request.form.c_str());
  if (!request.user.empty()) {
    curl_easy_setopt(handle, CURLOPT_USERNAME, request.user.c_str());
    curl_easy_setopt(handle, CURLOPT_PASSWORD, request.password.c_str());
  }
  if (request.is_local) curl_easy_setopt(handle, CURLOPT_PROXY, "");
}

// curl_easy_perform() would notice `stopped` only once a second.
CURLcode perform(CURL* handle, const std::atomic<bool>& stopped) {
  constexpr int turn_ms = 50;
  const CurlMulti multi = make_multi();
  if (!multi || curl_multi_add_handle(multi.get(), handle) != CURLM_OK) return CURLE_OUT_OF_MEMORY;
  int count = 1;
  while (!stopped && advance(multi.get(), &count) == CURLM_OK && count > 0)
    curl_multi_poll(multi.get(), nullptr, 0, turn_ms, nullptr);
  const CURLMsg* done = curl_multi_info_read(multi.get(), &count);
  const CURLcode result = done != nullptr ? done->data.result : CURLE_ABORTED_BY_CALLBACK;
  curl_multi_remove_handle(multi.get(), handle);
  return result;
}

}  // namespace

HttpAnswer answer_to(const HttpRequest& request, const std::atomic<bool>& stopped) {
  const std::string whom = request.whom;
  if (!request.url.starts_with("https://") && !request.url.starts_with("http://"))
    throw HttpFailure("the address of " + whom + " does not begin with https:// or http://");
  CurlHeaders headers(curl_slist_append(nullptr, "Expect:"));
  std::array<char, CURL_ERROR_SIZE> error{};
  AnswerRoom room{request.largest_answer_kb * 1024};
  room.body.reserve(room.largest);
  const CurlHandle handle = make_request(request.url.c_str());
  for (const std::string& header : request.headers) {
    if (header.find_first_of("\r\n") != std::string::npos)
      throw HttpFailure("a token for " + whom + " has a line break");
    if (headers && curl_slist_append(headers.get(), header.c_str()) == nullptr) headers.reset();
  }
  if (!handle || !headers) throw HttpFailure("there is no memory for a request to " + whom);
  describe(handle.get(), request);
  set_tls(handle.get(), request.tls);
  const FileDescriptor ca = set_ca_pem(handle.get(), request.tls.ca_pem);
  curl_easy_setopt(handle.get(), CURLOPT_HTTPHEADER, headers.get());
  curl_easy_setopt(handle.get(), CURLOPT_ERRORBUFFER, error.data());
  curl_easy_setopt(handle.get(), CURLOPT_WRITEFUNCTION, keep_answer);
  curl_easy_setopt(handle.get(), CURLOPT_WRITEDATA, &room);
  const CURLcode result = perform(handle.get(), stopped);
  // libcurl's own text for these two counts milliseconds, and a reason that changes is logged again and again.
  if (result == CURLE_OPERATION_TIMEDOUT) throw HttpFailure(whom + " has not answered for 10 s");
  if (result == CURLE_COULDNT_CONNECT) throw HttpFailure(whom + " takes no connection");
  if (result == CURLE_WRITE_ERROR)
    throw HttpFailure(whom + " has answered with more than " + std::to_string(request.largest_answer_kb) + " kB");
  if (result != CURLE_OK)
    throw HttpFailure(whom + " cannot be asked: " + (error[0] != '\0' ? error.data() : curl_easy_strerror(result)));
  long status = 0;
  curl_easy_getinfo(handle.get(), CURLINFO_RESPONSE_CODE, &status);
  return {status, std::move(room.body)};
}

}  // namespace outbox::net
