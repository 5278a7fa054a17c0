// A preloaded library that records how much of each segment file is synced, and makes those syncs hang or fail.
//
// The size of `DISK_CONTROL/<inode>` is the synced length. A sync waits while `DISK_CONTROL/hang` exists, and fails while
// `DISK_CONTROL/fail` exists.
#define _GNU_SOURCE
#include <errno.h>
#include <fcntl.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>
#include <sys/syscall.h>
#include <unistd.h>

static int is_set(const char *name) {
  char path[4096];
  snprintf(path, sizeof path, "%s/%s", getenv("DISK_CONTROL"), name);
  return access(path, F_OK) == 0;
}

int fsync(int file) {
  char link[40], path[4096] = {0};
  struct stat before;
  sprintf(link, "/proc/self/fd/%d", file);
  if (readlink(link, path, sizeof path - 1) < 0 || !strstr(path, "/segments/")) return syscall(SYS_fsync, file);
  if (fstat(file, &before)) return -1;
  do usleep(20000);
  while (is_set("hang"));
  if (is_set("fail")) return errno = EIO, -1;
  snprintf(path, sizeof path, "%s/%lu", getenv("DISK_CONTROL"), (unsigned long)before.st_ino);
  int record = open(path, O_WRONLY | O_CREAT, 0600);
  if (ftruncate(record, before.st_size)) abort();
  return close(record);
}

int fdatasync(int file) { return fsync(file); }
