// A preloaded library that injects faults into the system calls on files below FAULT_DIR.
//
// FAULT_KIND "fail" or "kill" applies to call number FAULT_NTH, which is named on standard output. With "sector", every
// read of the second sector of a file whose name contains FAULT_NTH fails.
#define _GNU_SOURCE
#include <dlfcn.h>
#include <errno.h>
#include <signal.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

static int calls;

static int is_kind(const char *kind) { return !strcmp(getenv("FAULT_KIND"), kind); }

static const char *path_of(long fd) {
  static __thread char path[4096];
  char link[40];
  sprintf(link, "/proc/self/fd/%d", (int)fd);
  long len = readlink(link, path, sizeof path - 1);
  path[len < 0 ? 0 : len] = 0;
  return path;
}

static int fails(const char *call, const char *path) {
  if (!path || strstr(path, getenv("FAULT_DIR")) != path || is_kind("sector")) return 0;
  if (__sync_add_and_fetch(&calls, 1) != atoi(getenv("FAULT_NTH"))) return 0;
  dprintf(1, "injected %s %s\n", call, path);
  if (is_kind("kill")) raise(SIGKILL);
  return 1;
}

static int is_bad_sector(long fd, long len, long at) {
  return is_kind("sector") && at < 8192 && at + len > 4096 && strstr(path_of(fd), getenv("FAULT_NTH"));
}

// Every argument of these calls is an integer or a pointer, so one signature serves all of them.
typedef long Call(long, long, long, long, long);
#define REPLACE(name, condition, failure) \
  Call replaced_##name __asm__(#name); \
  long replaced_##name(long a, long b, long c, long d, long e) { \
    if (condition) return errno = EIO, failure; \
    return ((Call *)dlsym(RTLD_NEXT, #name))(a, b, c, d, e); \
  }
#define ON_PATH(name) REPLACE(name, fails(#name, (char *)a), -1)
#define ON_FILE(name) REPLACE(name, fails(#name, path_of(a)), -1)

ON_PATH(open64) ON_PATH(mkdir) ON_PATH(rename) ON_PATH(unlink)
ON_FILE(read) ON_FILE(write) ON_FILE(pwrite64) ON_FILE(ftruncate64) ON_FILE(flock)
ON_FILE(fsync) ON_FILE(fdatasync) ON_FILE(sync_file_range)
REPLACE(opendir, fails("opendir", (char *)a), 0)
REPLACE(pread64, fails("pread64", path_of(a)) || is_bad_sector(a, c, d), -1)
#define ON_EITHER(name) REPLACE(name, fails(#name, b && *(char *)b == '/' ? (char *)b : path_of(a)), -1)
ON_EITHER(statx) ON_EITHER(openat64) ON_EITHER(unlinkat)
