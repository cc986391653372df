// Makes a long-lived process give the memory that it has freed back to the system. The GNU C library keeps it otherwise, and other
// libraries have neither these calls nor that habit.
#pragma once

#include <cstdlib>  // defines __GLIBC__

#ifdef __GLIBC__
#include <malloc.h>
#endif

namespace outbox::net {

// Call it once, when the process begins. The library maps each large block by itself, but raises its limit for "large" to the largest
// block that was freed. From then on such blocks lie between small ones, and cannot go back.
inline void keep_large_blocks_apart() {
#ifdef __GLIBC__
  (void)mallopt(M_MMAP_THRESHOLD, 128 * 1024);
#endif
}

// Gives back the free pages between the blocks that are in use.
inline void trim_heap() {
#ifdef __GLIBC__
  malloc_trim(0);
#endif
}

}  // namespace outbox::net
