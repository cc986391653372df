# For development: compile_commands.json, the sanitizer preset, the unit tests. The sources are those of the Makefile, which
# is what installs.
cmake_minimum_required(VERSION 3.25)
project(outbox VERSION 1.2 LANGUAGES CXX)

set(CMAKE_CXX_STANDARD 20)
set(CMAKE_CXX_STANDARD_REQUIRED ON)
set(CMAKE_CXX_EXTENSIONS OFF)
set(CMAKE_CXX_VISIBILITY_PRESET hidden)
set(CMAKE_POSITION_INDEPENDENT_CODE ON)
set(PG_CONFIG pg_config CACHE STRING "pg_config of the PostgreSQL to compile for")
execute_process(COMMAND sh ${PROJECT_SOURCE_DIR}/src/server-flags ${PG_CONFIG} ${CMAKE_CXX_COMPILER}
                OUTPUT_VARIABLE inherited_flags COMMAND_ERROR_IS_FATAL ANY)
separate_arguments(inherited_flags UNIX_COMMAND "${inherited_flags}")
add_compile_options(${inherited_flags} -Wall -Wextra -Werror)

find_package(PkgConfig REQUIRED)
pkg_check_modules(RDKAFKA REQUIRED IMPORTED_TARGET rdkafka)
pkg_check_modules(LOGIN REQUIRED IMPORTED_TARGET libcurl libcrypto nlohmann_json)
pkg_check_modules(PROTOBUF REQUIRED IMPORTED_TARGET protobuf)

file(STRINGS src/sources.list sources REGEX "\\.cpp$")
set_property(DIRECTORY APPEND PROPERTY CMAKE_CONFIGURE_DEPENDS src/sources.list)
set(publish_sources ${sources})
list(FILTER publish_sources INCLUDE REGEX "^src/(base/net|base/kafka|format|send/publish|write/config/options|write/schema/registry)/")
list(REMOVE_ITEM sources ${publish_sources})

# ---- without a server: the folders above, their tests, the embedded Kafka

set(PUBLISH_ARCHIVE "" CACHE FILEPATH "Those folders as the Makefile has compiled them, so that make test does not do it twice")
add_library(publish-headers INTERFACE)
target_include_directories(publish-headers INTERFACE src)
target_link_libraries(publish-headers INTERFACE PkgConfig::RDKAFKA PkgConfig::LOGIN PkgConfig::PROTOBUF)
add_library(publish OBJECT ${publish_sources})
target_link_libraries(publish PUBLIC publish-headers)

# For make PROTOBUF=no; here it is for clang-tidy.
add_library(protobuf-absent OBJECT EXCLUDE_FROM_ALL src/format/protobuf/absent/schema.cpp)
target_include_directories(protobuf-absent PRIVATE src)

add_executable(embedded-kafka demo/embedded_kafka.cpp)
target_link_libraries(embedded-kafka PRIVATE PkgConfig::RDKAFKA)

# The end-to-end tests compile it by themselves; here it is for clang-tidy.
add_library(stepped-clock MODULE EXCLUDE_FROM_ALL test/e2e/harness/stepped_clock.cpp)

# test/fuzz/run builds them; here they are for clang-tidy.
add_library(fuzz OBJECT EXCLUDE_FROM_ALL test/fuzz/avro_decode.cpp test/fuzz/protobuf.cpp)
target_include_directories(fuzz PRIVATE src)
target_link_libraries(fuzz PRIVATE PkgConfig::PROTOBUF)

add_executable(bare-producer bench/bare_producer.cpp)
target_link_libraries(bare-producer PRIVATE publish)

find_package(GTest REQUIRED)
file(GLOB_RECURSE unit_sources CONFIGURE_DEPENDS RELATIVE ${PROJECT_SOURCE_DIR} test/unit/*.cpp)
# These files need no server, though their folders do. clang-tidy checks a folder as one unit, so it must not find this command for them.
add_library(without-server OBJECT src/send/claim/ranges.cpp src/send/message/receipts.cpp src/send/deliver/parking/dead_keys.cpp
                                  src/send/deliver/parking/parking.cpp src/table/compare/digest.cpp src/table/compare/mirror/history.cpp
                                  src/table/mirror/description.cpp src/operate/check/fit.cpp src/operate/check/placement.cpp
                                  src/operate/check/shape.cpp src/receive/fetch/filter.cpp src/receive/fetch/merge.cpp
                                  src/managed/relay/blocked_keys.cpp)
target_link_libraries(without-server PRIVATE publish-headers)
set_target_properties(without-server PROPERTIES EXPORT_COMPILE_COMMANDS OFF)
add_executable(unit ${unit_sources})
target_include_directories(unit PRIVATE test/unit)
if(PUBLISH_ARCHIVE)
  target_link_libraries(unit PRIVATE ${PUBLISH_ARCHIVE} publish-headers)
else()
  target_link_libraries(unit PRIVATE publish)
endif()
target_link_libraries(unit PRIVATE without-server GTest::gtest_main)
# Half of the time to compile. The preset dev does without, so that each file still includes what it uses.
set(std_headers <algorithm> <array> <chrono> <functional> <memory> <optional> <string> <unordered_map> <vector>)
target_precompile_headers(publish PRIVATE ${std_headers})
target_precompile_headers(unit PRIVATE ${std_headers} <gtest/gtest.h>)
# For the same reason each folder is one unit, as in the Makefile.
if(NOT CMAKE_DISABLE_PRECOMPILE_HEADERS)
  set_target_properties(publish unit PROPERTIES UNITY_BUILD ON UNITY_BUILD_MODE GROUP)
  set_target_properties(without-server PROPERTIES UNITY_BUILD ON UNITY_BUILD_BATCH_SIZE 0)
  foreach(source ${publish_sources} ${unit_sources})
    get_filename_component(folder ${source} DIRECTORY)
    string(MAKE_C_IDENTIFIER ${folder} group)
    set_source_files_properties(${source} PROPERTIES UNITY_GROUP ${group})
  endforeach()
endif()
enable_testing()
include(GoogleTest)
gtest_discover_tests(unit DISCOVERY_MODE PRE_TEST)

# ---- with one: all of the extension, as the Makefile compiles it

execute_process(COMMAND ${PG_CONFIG} --includedir-server
                OUTPUT_VARIABLE server_include OUTPUT_STRIP_TRAILING_WHITESPACE COMMAND_ERROR_IS_FATAL ANY)

add_library(outbox MODULE ${sources})
set_target_properties(outbox PROPERTIES PREFIX "")
pkg_check_modules(LIBPQ REQUIRED IMPORTED_TARGET libpq)
target_link_libraries(outbox PRIVATE publish PkgConfig::LIBPQ)
target_include_directories(outbox SYSTEM PRIVATE ${server_include})
target_compile_definitions(outbox PRIVATE "PGDLLEXPORT=__attribute__((visibility(\"default\")))")

# The end-to-end tests compile it by themselves; here it is for clang-tidy.
add_library(neighbour MODULE EXCLUDE_FROM_ALL test/e2e/harness/neighbour.cpp)
target_include_directories(neighbour SYSTEM PRIVATE ${server_include})

# ---- outbox-console, where its libraries are installed

pkg_check_modules(CONSOLE IMPORTED_TARGET libpq cpp-httplib)
if(CONSOLE_FOUND)
  file(GLOB console_sources CONFIGURE_DEPENDS console/*.cpp)
  file(GLOB page_files CONFIGURE_DEPENDS console/page/*)
  add_executable(outbox-console EXCLUDE_FROM_ALL ${console_sources})
  target_link_libraries(outbox-console PRIVATE PkgConfig::CONSOLE)
  # The assembler embeds the files of the page, and looks for them on the include path.
  target_include_directories(outbox-console PRIVATE .)
  set_source_files_properties(console/page.cpp PROPERTIES OBJECT_DEPENDS "${page_files}")
endif()
