// The least CPU time that a durable broker can use on this machine. It shares no code with Weir.
//
// A relay receives one request every millisecond and computes its CRC. It writes the request to a
// journal synchronously, acknowledges it and sends it to one consumer. It also writes the same amount
// to a segment, in pieces of 1 MiB. It prints its own CPU seconds per million records of 1 KiB.
//
//     cc -std=gnu23 -O2 -march=native relay_floor.c && ./a.out DIR RECORDS_PER_S MILLISECONDS
#define _GNU_SOURCE
#include <arpa/inet.h>
#include <err.h>
#include <fcntl.h>
#include <netinet/tcp.h>
#include <stdint.h>
#include <stdio.h>
#include <stdlib.h>
#include <sys/mman.h>
#include <sys/wait.h>
#include <time.h>
#include <unistd.h>
#ifdef __aarch64__
#include <arm_acle.h>
#define CRC __crc32cd
#else
#include <nmmintrin.h>
#define CRC _mm_crc32_u64
#endif

// A failed call would cost less than a successful one, and so lower the floor.
#define REQUIRE(condition) ((condition) ? (void)0 : err(1, "%s", #condition))

enum { RING = 32 << 20, JOURNAL = 64 << 20, PIECE = 1 << 20, PAGE = 4096, RESPONSE = 64 };
static long request_bytes, requests;
static char client_bytes[PIECE];
static volatile uint64_t sink;

// Three streams hide the instruction's latency, as in a tuned CRC-32C.
static void checksum(const uint64_t *words) {
    uint64_t a = 0, b = 0, c = 0;
    for (long i = 0, third = request_bytes / 24; i < third; i++) {
        a = CRC(a, words[i]);
        b = CRC(b, words[third + i]);
        c = CRC(c, words[2 * third + i]);
    }
    sink = a ^ b ^ c;
}

static int create_unnamed(int flags) {
    int file = open("relay-floor.data", O_RDWR | O_CREAT | O_DIRECT | flags, 0600);
    REQUIRE(file >= 0 && unlink("relay-floor.data") == 0);
    return file;
}

static void consume(int relay) {
    while (recv(relay, client_bytes, request_bytes, MSG_WAITALL) > 0) {}
}

static void produce(int relay) {
    char responses[PAGE];
    struct timespec due;
    clock_gettime(CLOCK_MONOTONIC, &due);
    for (long i = 0; i < requests; i++) {
        due.tv_nsec += 1000000;
        due.tv_sec += due.tv_nsec / 1000000000;
        due.tv_nsec %= 1000000000;
        clock_nanosleep(CLOCK_MONOTONIC, TIMER_ABSTIME, &due, nullptr);
        REQUIRE(send(relay, client_bytes, request_bytes, 0) == request_bytes);
        recv(relay, responses, sizeof responses, MSG_DONTWAIT);
    }
    consume(relay);
}

// Runs a client in another process, so that its CPU time does not count. Returns the relay's socket.
static int start_client(void (*client)(int)) {
    struct sockaddr_in address = {.sin_family = AF_INET, .sin_addr = {htonl(INADDR_LOOPBACK)}};
    socklen_t length = sizeof address;
    int listener = socket(AF_INET, SOCK_STREAM, 0), far = socket(AF_INET, SOCK_STREAM, 0), on = 1;
    REQUIRE(bind(listener, (void *)&address, length) == 0 && listen(listener, 1) == 0);
    REQUIRE(getsockname(listener, (void *)&address, &length) == 0);
    REQUIRE(connect(far, (void *)&address, length) == 0);
    int near = accept(listener, nullptr, nullptr);
    REQUIRE(setsockopt(near, IPPROTO_TCP, TCP_NODELAY, &on, sizeof on) == 0);
    REQUIRE(setsockopt(far, IPPROTO_TCP, TCP_NODELAY, &on, sizeof on) == 0);
    pid_t child = fork();
    REQUIRE(child >= 0);
    if (child == 0) {
        close(near);
        client(far);
        _exit(0);
    }
    close(far);
    return near;
}

int main(int argc, char **argv) {
    if (argc != 4) errx(2, "expected DIR RECORDS_PER_S MILLISECONDS");
    // Direct I/O needs whole pages, of which each holds four records.
    request_bytes = (atol(argv[2]) + 3999) / 4000 * PAGE;
    requests = atol(argv[3]);
    if (request_bytes <= 0 || request_bytes > PIECE || requests <= 0)
        errx(2, "expected 1 to 1,000,000 records per second, and a positive duration");
    REQUIRE(chdir(argv[1]) == 0);
    char *ring = aligned_alloc(2 << 20, RING);
    // If the clients shared the ring, the relay would pay for copying its pages.
    REQUIRE(ring && madvise(ring, RING, MADV_DONTFORK) == 0);
    madvise(ring, RING, MADV_HUGEPAGE);
    for (long i = 0; i < RING; i++) client_bytes[i % PIECE] = ring[i] = rand();
    int journal = create_unnamed(O_DSYNC), segment = create_unnamed(0);
    for (long at = 0; at < JOURNAL; at += RING) REQUIRE(write(journal, ring, RING) == RING);
    REQUIRE(fallocate(segment, 0, 0, request_bytes * requests) == 0);
    int consumer = start_client(consume), producer = start_client(produce);

    clock_t before = clock();
    for (long i = 0, segment_bytes = 0; i < requests; i++) {
        char *request = ring + i % (RING / request_bytes) * request_bytes;
        off_t position = i % (JOURNAL / request_bytes) * request_bytes;
        REQUIRE(recv(producer, request, request_bytes, MSG_WAITALL) == request_bytes);
        checksum((const uint64_t *)request);
        REQUIRE(pwrite(journal, request, request_bytes, position) == request_bytes);
        REQUIRE(send(producer, request, RESPONSE, 0) == RESPONSE);
        REQUIRE(send(consumer, request, request_bytes, 0) == request_bytes);
        if ((i + 1) * request_bytes - segment_bytes >= PIECE) {
            REQUIRE(pwrite(segment, ring + segment_bytes % RING, PIECE, segment_bytes) == PIECE);
            segment_bytes += PIECE;
        }
    }
    double cpu_s = (double)(clock() - before) / CLOCKS_PER_SEC;
    printf("%.3f\n", cpu_s * 1e6 / (requests * request_bytes / 1024));
    close(producer);
    close(consumer);
    while (wait(nullptr) > 0) {}
}
