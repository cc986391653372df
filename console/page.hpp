// The files of console/page, which are part of the program.
#pragma once

#include <vector>

namespace outbox::console {

struct PageFile {
  const char* path;
  const char* content_type;
  const char* text;
};

std::vector<PageFile> page_files();

}  // namespace outbox::console
