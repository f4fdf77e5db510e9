// Preloaded into a broker under callgrind. From the first connection after the file in
// $SLOW_CLOCK_FILE appears, it nearly stops the monotonic clock and the timer. Otherwise time slices
// would expire and periodic tasks would run far more often per request than in production, by an
// amount that depends on the machine's load.
#include <stdlib.h>
#include <sys/syscall.h>
#include <sys/timerfd.h>
#include <time.h>
#include <unistd.h>

enum { FACTOR = 10000, SECOND_NS = 1000000000 };

// The time of that connection, or 0.
static _Atomic long long slowed_at_ns;

static long long to_ns(struct timespec time) {
    return time.tv_sec * (long long)SECOND_NS + time.tv_nsec;
}

static struct timespec from_ns(long long ns) {
    return (struct timespec){ns / SECOND_NS, ns % SECOND_NS};
}

int clock_gettime(clockid_t clock, struct timespec *time) {
    int failed = syscall(SYS_clock_gettime, clock, time);
    if (!failed && clock == CLOCK_MONOTONIC) {
        // If this clock fell behind the kernel's, a wait for an absolute deadline would spin.
        time->tv_sec += 1000000;
    }
    if (!failed && clock == CLOCK_MONOTONIC && slowed_at_ns) {
        // The added second keeps the clock ahead of a thread that read it during the switch.
        *time = from_ns(slowed_at_ns + SECOND_NS + (to_ns(*time) - slowed_at_ns) / FACTOR);
    }
    return failed;
}

// The epoll back end sets only relative timers that expire once.
int timerfd_settime(int timer, int flags, const struct itimerspec *value, struct itimerspec *old) {
    struct itimerspec slowed = {.it_value = from_ns(to_ns(value->it_value) * FACTOR)};
    return syscall(SYS_timerfd_settime, timer, flags, slowed_at_ns ? &slowed : value, old);
}

int accept4(int listener, void *address, void *length, int flags) {
    int socket = syscall(SYS_accept4, listener, address, length, flags);
    struct timespec now;
    if (socket >= 0 && !slowed_at_ns && access(getenv("SLOW_CLOCK_FILE"), F_OK) == 0 &&
        clock_gettime(CLOCK_MONOTONIC, &now) == 0) {
        slowed_at_ns = to_ns(now);
    }
    return socket;
}
