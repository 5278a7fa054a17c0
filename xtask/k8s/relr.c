// Preloaded into the trials' Node.js for musl. Its C++ libraries have packed relocations (DT_RELR), which the
// musl 1.2.3 of Debian 12 ignores, so this library applies them before their constructors run.
#define _GNU_SOURCE
#include <dlfcn.h>
#include <link.h>
#include <string.h>
#include <sys/auxv.h>
#include <sys/mman.h>

enum { BITMAP_WORDS = 63 };

static void store(size_t *word, size_t value) {
  mprotect((void *)((size_t)word & -getauxval(AT_PAGESZ)), 1, PROT_READ | PROT_WRITE);
  *word = value;
}

// A newer musl has added the base already.
static void relocate(size_t *word, size_t base) {
  if (*word < base) store(word, *word + base);
}

static size_t dynamic_value(const struct dl_phdr_info *library, long tag) {
  for (int index = 0; index < library->dlpi_phnum; index++) {
    if (library->dlpi_phdr[index].p_type != PT_DYNAMIC) continue;
    for (Elf64_Dyn *entry = (void *)(library->dlpi_addr + library->dlpi_phdr[index].p_vaddr); entry->d_tag; entry++) {
      if (entry->d_tag == tag) return entry->d_un.d_val;
    }
  }
  return 0;
}

// An even entry is the offset of a word. An odd one is a bitmap of the following words.
static int relocate_library(struct dl_phdr_info *library, size_t size, void *unused) {
  size_t base = library->dlpi_addr, *next = 0;
  size_t *entry = (size_t *)(base + dynamic_value(library, DT_RELR));
  for (size_t left = dynamic_value(library, DT_RELRSZ) / sizeof *entry; left > 0; left--, entry++) {
    if (*entry % 2 == 0) {
      next = (size_t *)(base + *entry);
      relocate(next++, base);
      continue;
    }
    for (int bit = 1; bit <= BITMAP_WORDS; bit++, next++) {
      if (*entry >> bit & 1) relocate(next, base);
    }
  }
  return 0;
}

// The loader has copied C++ tables into the program, which is the first object, before they were relocated.
static int copy_tables(struct dl_phdr_info *program, size_t size, void *unused) {
  size_t base = program->dlpi_addr;
  Elf64_Sym *symbols = (void *)(base + dynamic_value(program, DT_SYMTAB));
  Elf64_Rela *entry = (void *)(base + dynamic_value(program, DT_RELA));
  for (size_t left = dynamic_value(program, DT_RELASZ) / sizeof *entry; left > 0; left--, entry++) {
    if (ELF64_R_TYPE(entry->r_info) != R_X86_64_COPY) continue;
    Elf64_Sym *symbol = &symbols[ELF64_R_SYM(entry->r_info)];
    char *name = (char *)(base + dynamic_value(program, DT_STRTAB) + symbol->st_name);
    if (strncmp(name, "_ZT", 3) != 0) continue;
    size_t *from = dlsym(RTLD_NEXT, name), *to = (size_t *)(base + entry->r_offset);
    for (size_t index = 0; index < symbol->st_size / sizeof *to; index++) store(&to[index], from[index]);
  }
  return 1;
}

__attribute__((constructor)) static void relocate_all(void) {
  dl_iterate_phdr(relocate_library, 0);
  dl_iterate_phdr(copy_tables, 0);
}
