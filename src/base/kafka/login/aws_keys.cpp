// The providers of AWS keys, with the environment variables that AWS's SDKs read for them.
#include "base/kafka/login/aws.hpp"
#include "base/kafka/login/request.hpp"
#include "base/kafka/login/text.hpp"

namespace outbox::kafka {

namespace {

const std::string& needed_variable(const Login& login, const char* name) {
  if (login.variable(name).empty()) throw LoginFailure(std::string("the server's environment has no variable ") + name);
  return login.variable(name);
}

std::string first_of(const std::string& chosen, const std::string& otherwise) {
  return chosen.empty() ? otherwise : chosen;
}

AwsKeys temporary_keys(const char* whom, AwsKeys keys, const std::string& expiration) {
  if (keys.id.empty() || keys.secret.empty()) throw LoginFailure(std::string(whom) + " has answered without keys");
  if (!expiration.empty()) keys.expires_at = parse_utc(expiration);
  return keys;
}

AwsKeys keys_as_json(const HttpRequest& request, const Login& login, const std::atomic<bool>& stopped) {
  Login::Values members = json_members(send_request(request, login, stopped)).value_or(Login::Values{});
  return temporary_keys(request.whom, {members["AccessKeyId"], members["SecretAccessKey"], members["Token"]},
                        members["Expiration"]);
}

// MSK refuses to renew a connection whose session has another name, so the default is the same each time.
AwsKeys keys_of_web_identity(const Login& login, const std::atomic<bool>& stopped) {
  const std::string region = login.aws_region();
  const std::string regional =
      "https://sts." + region + (region.starts_with("cn-") ? ".amazonaws.com.cn" : ".amazonaws.com");
  HttpRequest request{
      "AWS STS",
      first_of(login.variable("AWS_ENDPOINT_URL_STS"), first_of(login.variable("AWS_ENDPOINT_URL"), regional)), "POST"};
  request.form = "Action=AssumeRoleWithWebIdentity&Version=2011-06-15&RoleArn=" +
                 percent_encoded(needed_variable(login, "AWS_ROLE_ARN"));
  request.form += "&RoleSessionName=" + percent_encoded(first_of(login.variable("AWS_ROLE_SESSION_NAME"), "outbox"));
  request.form +=
      "&WebIdentityToken=" + percent_encoded(read_small_file(needed_variable(login, "AWS_WEB_IDENTITY_TOKEN_FILE")));
  const std::string xml = send_request(request, login, stopped);
  return temporary_keys(request.whom,
                        {xml_text(xml, "AccessKeyId"), xml_text(xml, "SecretAccessKey"), xml_text(xml, "SessionToken")},
                        xml_text(xml, "Expiration"));
}

// ECS gives a path at its fixed address, EKS Pod Identity a whole address and a token.
AwsKeys keys_of_container(const Login& login, const std::atomic<bool>& stopped) {
  const std::string& path = login.variable("AWS_CONTAINER_CREDENTIALS_RELATIVE_URI");
  HttpRequest request{
      "the container's endpoint for keys",
      path.empty() ? needed_variable(login, "AWS_CONTAINER_CREDENTIALS_FULL_URI") : "http://169.254.170.2" + path};
  request.is_local = true;
  const std::string& file = login.variable("AWS_CONTAINER_AUTHORIZATION_TOKEN_FILE");
  const std::string token = file.empty() ? login.variable("AWS_CONTAINER_AUTHORIZATION_TOKEN") : read_small_file(file);
  if (!token.empty()) request.headers.push_back("Authorization: " + token);
  return keys_as_json(request, login, stopped);
}

// Version 2 of the metadata service: a session first, then the name of the role, then its keys.
AwsKeys keys_of_instance(const Login& login, const std::atomic<bool>& stopped) {
  if (const std::string& off = login.variable("AWS_EC2_METADATA_DISABLED");
      off == "true" || off == "TRUE" || off == "True")
    throw LoginFailure("AWS_EC2_METADATA_DISABLED is set in the server's environment");
  std::string base = first_of(login.variable("AWS_EC2_METADATA_SERVICE_ENDPOINT"), "http://169.254.169.254");
  if (base.ends_with('/')) base.pop_back();
  HttpRequest request{"the instance's metadata service",
                      base + "/latest/api/token",
                      "PUT",
                      {"X-aws-ec2-metadata-token-ttl-seconds: 60"}};
  request.is_local = true;
  request.headers = {"X-aws-ec2-metadata-token: " + send_request(request, login, stopped)};
  request.method = "GET";
  request.url = base + "/latest/meta-data/iam/security-credentials/";
  const std::string roles = send_request(request, login, stopped);
  request.url += roles.substr(0, roles.find_first_of("\r\n"));
  return keys_as_json(request, login, stopped);
}

}  // namespace

AwsKeys fetch_aws_keys(const Login& login, const std::atomic<bool>& stopped) {
  const std::string& provider = login.option("aws.credentials");
  if (provider == "web_identity") return keys_of_web_identity(login, stopped);
  if (provider == "container") return keys_of_container(login, stopped);
  if (provider == "instance") return keys_of_instance(login, stopped);
  if (provider == "environment")
    return {needed_variable(login, "AWS_ACCESS_KEY_ID"), needed_variable(login, "AWS_SECRET_ACCESS_KEY"),
            login.variable("AWS_SESSION_TOKEN")};
  return {login.option("aws.access.key.id"), login.option("aws.secret.access.key"), login.option("aws.session.token")};
}

}  // namespace outbox::kafka
