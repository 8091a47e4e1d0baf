// A preloaded library that adds the size of the file SHIFT_FILE to the wall clock, as seconds.

#include <sys/stat.h>
#include <sys/syscall.h>
#include <time.h>
#include <unistd.h>

int clock_gettime(clockid_t id, struct timespec *now) {
    int result = syscall(SYS_clock_gettime, id, now);

    struct stat file;
    if ((id == CLOCK_REALTIME || id == CLOCK_REALTIME_COARSE) && stat(SHIFT_FILE, &file) == 0) {
        now->tv_sec += file.st_size;
    }
    return result;
}
