// Adds the seconds in OFFSET_FILE to CLOCK_REALTIME, in the processes that preload this library.
//
// libfaketime does not fit: it leaves the monotonic clock alone only if a variable is set, and hostd clears the
// environment of its backup worker.

#include <fcntl.h>
#include <stdint.h>
#include <stdlib.h>
#include <sys/mman.h>
#include <sys/syscall.h>
#include <time.h>
#include <unistd.h>

static const volatile int64_t *offset_s;

__attribute__((constructor)) static void map_offset(void) {
    int file = open(OFFSET_FILE, O_RDONLY | O_CLOEXEC);
    void *mapping = mmap(NULL, sizeof *offset_s, PROT_READ, MAP_SHARED, file, 0);
    if (mapping == MAP_FAILED) {
        abort();
    }
    close(file);
    offset_s = mapping;
}

int clock_gettime(clockid_t clock, struct timespec *time) {
    int result = syscall(SYS_clock_gettime, clock, time);
    // The constructor of another library can run first.
    if (result == 0 && clock == CLOCK_REALTIME && offset_s) {
        time->tv_sec += *offset_s;
    }
    return result;
}
