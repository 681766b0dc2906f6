// Counts in a shared mapping of the file FILE, which it never syncs, and acknowledges each count in
// the file LEDGER. It refuses to start unless FILE has the last acknowledged count in every page.
// Usage: mmap-writer FILE LEDGER SECONDS, where SECONDS is how long it continues after SIGTERM.
#include <fcntl.h>
#include <signal.h>
#include <stdint.h>
#include <stdio.h>
#include <stdlib.h>
#include <sys/mman.h>
#include <sys/stat.h>
#include <time.h>
#include <unistd.h>

enum { BYTES = 16 << 20, WORDS = BYTES / 8 };
static volatile time_t stopped_at;

static void stop(int number) { stopped_at = time(NULL); }

// Differs in every word, so that rsync must send all of it.
static uint64_t word(uint64_t count, uint64_t index) {
    return count * (index * 0x9e3779b97f4a7c15u | 1);
}

int main(int count, char **arguments) {
    int file = open(arguments[1], O_RDWR | O_CREAT, 0600);
    int ledger = open(arguments[2], O_RDWR | O_CREAT, 0600);
    if (file < 0 || ledger < 0 || ftruncate(file, BYTES)) return 2;
    uint64_t *words = mmap(NULL, BYTES, PROT_READ | PROT_WRITE, MAP_SHARED, file, 0);
    uint64_t acknowledged = 0;
    if (words == MAP_FAILED || pread(ledger, &acknowledged, 8, 0) < 0) return 2;
    for (uint64_t index = 0; index < WORDS; index++) {
        if (words[index] != word(acknowledged, index)) {
            printf("lost a write: count %lu, not %lu\n", words[0], acknowledged);
            return 1;
        }
    }
    signal(SIGTERM, stop);
    // Size and modification time never show a change.
    const struct timespec times[2] = {{1, 0}, {1, 0}};
    while (!stopped_at || time(NULL) < stopped_at + atoi(arguments[3])) {
        acknowledged++;
        for (uint64_t index = 0; index < WORDS; index++) words[index] = word(acknowledged, index);
        if (futimens(file, times) || pwrite(ledger, &acknowledged, 8, 0) != 8) return 2;
        usleep(200000);
    }
    return 0;
}
