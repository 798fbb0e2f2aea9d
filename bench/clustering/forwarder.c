/* Forwards IPv4 packets between TUN devices after a fixed delay.
 *
 * Arguments: the one-way delay in nanoseconds, then the file descriptor of each machine's device.
 * The last byte of a destination address is the number of its machine plus one. */
#define _GNU_SOURCE
#include <poll.h>
#include <signal.h>
#include <stdint.h>
#include <stdlib.h>
#include <sys/prctl.h>
#include <time.h>
#include <unistd.h>

enum { MACHINES_MAX = 16, MTU = 1500, HEADER_BYTES = 20, READS_MAX = 64, QUEUE_PACKETS_MAX = 16384 };

/* All paths have the same delay, so one FIFO queue is in order of due time. A full queue stops the reads. */
static struct packet { int64_t due_ns; int device, size; unsigned char bytes[MTU]; } queue[QUEUE_PACKETS_MAX];
static uint64_t head, tail;

static int64_t now_ns(void) {
    struct timespec time;
    clock_gettime(CLOCK_MONOTONIC, &time);
    return time.tv_sec * 1000000000LL + time.tv_nsec;
}

/* Delivers the packets that are due. Returns the nanoseconds until the next one, or -1 if the queue is empty. */
static int64_t deliver(void) {
    for (; head < tail; head++) {
        struct packet *packet = &queue[head % QUEUE_PACKETS_MAX];
        int64_t wait_ns = packet->due_ns - now_ns();
        if (wait_ns > 0) return wait_ns;
        (void)!write(packet->device, packet->bytes, packet->size);
    }
    head = tail = 0;
    return -1;
}

static void receive(int source, const struct pollfd *devices, int count, int64_t delay_ns) {
    for (int i = 0; i < READS_MAX && tail - head < QUEUE_PACKETS_MAX; i++) {
        struct packet *packet = &queue[tail % QUEUE_PACKETS_MAX];
        packet->size = read(source, packet->bytes, MTU);
        if (packet->size < HEADER_BYTES) return;
        int target = packet->bytes[HEADER_BYTES - 1] - 1;
        if (packet->bytes[0] >> 4 != 4 || target < 0 || target >= count) continue;
        packet->device = devices[target].fd;
        packet->due_ns = now_ns() + delay_ns;
        tail++;
    }
}

int main(int argc, char **argv) {
    struct pollfd devices[MACHINES_MAX];
    int count = argc - 2;
    if (count < 1 || count > MACHINES_MAX) return 2;
    int64_t delay_ns = atoll(argv[1]);
    for (int i = 0; i < count; i++) devices[i] = (struct pollfd){atoi(argv[i + 2]), POLLIN, 0};
    prctl(PR_SET_PDEATHSIG, SIGKILL);
    prctl(PR_SET_TIMERSLACK, 1);
    for (;;) {
        int64_t wait_ns = deliver();
        struct timespec timeout = {wait_ns / 1000000000, wait_ns % 1000000000};
        int polled = tail - head < QUEUE_PACKETS_MAX ? count : 0;
        if (ppoll(devices, polled, wait_ns < 0 ? NULL : &timeout, NULL) <= 0) continue;
        for (int i = 0; i < count; i++) {
            if (devices[i].revents & ~POLLIN) return 1;
            if (devices[i].revents) receive(devices[i].fd, devices, count, delay_ns);
        }
    }
}
