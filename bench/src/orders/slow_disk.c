// A preloaded library that makes a local disk as slow as a cloud volume. It delays each read that misses the page cache.
// Concurrent reads wait in parallel, as they do on such a volume.

#define _GNU_SOURCE

#include <errno.h>
#include <sys/uio.h>
#include <time.h>
#include <unistd.h>

static constexpr struct timespec LATENCY = {.tv_nsec = 500 * 1000};

ssize_t pread64(int file, void *buffer, size_t length, off64_t offset) {
    struct iovec target = {.iov_base = buffer, .iov_len = length};
    ssize_t cached = preadv64v2(file, &target, 1, offset, RWF_NOWAIT);
    if (cached == 0 || cached == (ssize_t)length) {
        return cached;
    }

    if (cached > 0 || errno == EAGAIN) {
        nanosleep(&LATENCY, nullptr);
    }
    return preadv64(file, &target, 1, offset);
}

ssize_t pread(int file, void *buffer, size_t length, off_t offset) {
    return pread64(file, buffer, length, offset);
}
