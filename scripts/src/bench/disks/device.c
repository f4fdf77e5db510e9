// Serves one file from memory over FUSE, and delays each response as a limited volume would.
//
// A read or write waits for two token buckets, of operations and of bytes, and then for a fixed
// latency. Requests overlap, and complete in the order of their arrival.
//
//     device FUSE_FD CONTROL_FILE BYTES
#define _GNU_SOURCE
#include <err.h>
#include <errno.h>
#include <fcntl.h>
#include <linux/fuse.h>
#include <math.h>
#include <poll.h>
#include <stdlib.h>
#include <string.h>
#include <sys/mman.h>
#include <sys/prctl.h>
#include <sys/stat.h>
#include <sys/uio.h>
#include <time.h>
#include <unistd.h>

enum { OPERATION_BYTES = 256 << 10, BACKGROUND_MAX = 1024, PENDING_MAX = 4 * BACKGROUND_MAX };

// The content of CONTROL_FILE: `Limits`, which may change at any time, and `Counts` of disk.py.
static volatile struct {
    double latency_s, iops, bytes_per_s, flush_s, burst_s;
    double operations, written_bytes, requests, late_s;
} *control;

static struct request {
    double due_s;
    uint64_t id, position;
    uint32_t opcode, bytes;
} pending[PENDING_MAX];
static unsigned first, last;
static int fuse;
static char *image;
static uint64_t image_bytes;

static double now_s() {
    struct timespec time;
    clock_gettime(CLOCK_MONOTONIC, &time);
    return time.tv_sec + time.tv_nsec / 1e9;
}

static void respond(uint64_t id, int error, void *body, size_t bytes) {
    struct fuse_out_header header = {sizeof header + bytes, -error, id};
    struct iovec pieces[] = {{&header, sizeof header}, {body, bytes}};
    if (writev(fuse, pieces, 2) < 0 && errno == ENODEV) exit(0);
}

// Returns the time at which a transfer completes. One that continues its predecessor within
// OPERATION_BYTES costs no operation, as on EBS.
static double admit(uint64_t position, uint32_t bytes) {
    static double operations_free_s, bytes_free_s;
    static uint64_t run_start, run_end;
    double now = now_s(), earliest = now - control->burst_s;
    double iops = control->iops, bytes_per_s = control->bytes_per_s;
    if (position != run_end || position + bytes - run_start > OPERATION_BYTES) {
        run_start = position;
        control->operations++;
        if (iops) operations_free_s = fmax(operations_free_s, earliest) + 1 / iops;
    }
    run_end = position + bytes;
    if (bytes_per_s) bytes_free_s = fmax(bytes_free_s, earliest) + bytes / bytes_per_s;
    return fmax(now, fmax(operations_free_s, bytes_free_s)) + control->latency_s;
}

static void defer(struct fuse_in_header *in, double due_s, uint64_t position, uint32_t bytes) {
    if (last - first == PENDING_MAX) errx(1, "too many requests are pending");
    pending[last++ % PENDING_MAX] = (struct request){due_s, in->unique, position, in->opcode, bytes};
}

static void complete(struct request *request) {
    control->requests++;
    control->late_s += now_s() - request->due_s;
    if (request->opcode == FUSE_WRITE) {
        struct fuse_write_out out = {.size = request->bytes};
        control->written_bytes += request->bytes;
        respond(request->id, 0, &out, sizeof out);
    } else {
        respond(request->id, 0, image + request->position, request->bytes);
    }
}

static void serve(struct fuse_in_header *in) {
    switch (in->opcode) {
    case FUSE_INIT: {
        struct fuse_init_out out = {
            .major = 7,
            .minor = 31,
            .flags = FUSE_ASYNC_READ | FUSE_ASYNC_DIO | FUSE_BIG_WRITES | FUSE_MAX_PAGES,
            .max_background = BACKGROUND_MAX,
            .congestion_threshold = BACKGROUND_MAX,
            .max_write = OPERATION_BYTES,
            .max_pages = 256,
        };
        return respond(in->unique, 0, &out, sizeof out);
    }
    case FUSE_GETATTR:
    case FUSE_SETATTR: {
        struct fuse_attr file = {.ino = 1, .size = image_bytes, .mode = S_IFREG | 0600, .nlink = 1};
        struct fuse_attr_out out = {.attr_valid = 1 << 20, .attr = file};
        return respond(in->unique, 0, &out, sizeof out);
    }
    case FUSE_OPEN: {
        struct fuse_open_out out = {.open_flags = FOPEN_DIRECT_IO};
        return respond(in->unique, 0, &out, sizeof out);
    }
    case FUSE_READ: {
        struct fuse_read_in *range = (void *)(in + 1);
        if (range->offset + range->size > image_bytes) return respond(in->unique, EIO, nullptr, 0);
        return defer(in, admit(range->offset, range->size), range->offset, range->size);
    }
    case FUSE_WRITE: {
        struct fuse_write_in *range = (void *)(in + 1);
        if (range->offset + range->size > image_bytes)
            return respond(in->unique, ENOSPC, nullptr, 0);
        defer(in, admit(range->offset, range->size), range->offset, range->size);
        memcpy(image + range->offset, range + 1, range->size);
        return;
    }
    case FUSE_FSYNC:
        return defer(in, now_s() + control->flush_s, 0, 0);
    case FUSE_FORGET:
    case FUSE_BATCH_FORGET:
    case FUSE_INTERRUPT:
        return;
    default:
        return respond(in->unique, ENOSYS, nullptr, 0);
    }
}

int main(int count, char **args) {
    static uint64_t buffer[(OPERATION_BYTES + FUSE_MIN_READ_BUFFER) / sizeof(uint64_t)];
    if (count != 4) errx(2, "usage: device FUSE_FD CONTROL_FILE BYTES");
    fuse = atoi(args[1]);
    image_bytes = atoll(args[3]);
    int protection = PROT_READ | PROT_WRITE;
    control = mmap(nullptr, sizeof *control, protection, MAP_SHARED, open(args[2], O_RDWR), 0);
    int anonymous = MAP_PRIVATE | MAP_ANONYMOUS | MAP_NORESERVE;
    image = mmap(nullptr, image_bytes, protection, anonymous, -1, 0);
    if (control == MAP_FAILED || image == MAP_FAILED) err(1, "mmap");
    prctl(PR_SET_TIMERSLACK, 1);
    fcntl(fuse, F_SETFL, O_NONBLOCK);
    for (;;) {
        while (first != last && pending[first % PENDING_MAX].due_s <= now_s()) {
            complete(&pending[first++ % PENDING_MAX]);
        }
        if (read(fuse, buffer, sizeof buffer) > 0) {
            serve((void *)buffer);
            continue;
        }
        if (errno == ENODEV) return 0;
        double wait_s = fmax(0, pending[first % PENDING_MAX].due_s - now_s());
        struct timespec timeout = {wait_s, fmod(wait_s, 1) * 1e9};
        ppoll(&(struct pollfd){fuse, POLLIN, 0}, 1, first == last ? nullptr : &timeout, nullptr);
    }
}
