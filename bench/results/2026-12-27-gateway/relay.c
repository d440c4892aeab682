// The baseline: copies bytes between each client and the node, with one read and one write for each event.
// Usage: relay PORT NODE_PORT park|spin. Sockets block on a write, so it is only good for measuring a light load.
#include <arpa/inet.h>
#include <netinet/tcp.h>
#include <stdlib.h>
#include <string.h>
#include <sys/epoll.h>
#include <unistd.h>

static int poller, other[1024], on = 1;

static void watch(int fd, int peer) {
    other[fd] = peer;
    setsockopt(fd, IPPROTO_TCP, TCP_NODELAY, &on, sizeof on);
    epoll_ctl(poller, EPOLL_CTL_ADD, fd, &(struct epoll_event){EPOLLIN, {.fd = fd}});
}

int main(int count, char **words) {
    static char bytes[65536];
    if (count != 4) return 2;
    struct sockaddr_in address = {AF_INET, htons(atoi(words[1])), {htonl(INADDR_LOOPBACK)}};
    int listener = socket(AF_INET, SOCK_STREAM, 0), timeout = strcmp(words[3], "spin") ? -1 : 0;
    setsockopt(listener, SOL_SOCKET, SO_REUSEADDR, &on, sizeof on);
    if (bind(listener, (void *)&address, sizeof address) || listen(listener, 16)) return 1;
    address.sin_port = htons(atoi(words[2]));
    poller = epoll_create1(0);
    watch(listener, -1);
    for (struct epoll_event event;;) {
        if (epoll_wait(poller, &event, 1, timeout) != 1) continue;
        int fd = event.data.fd;
        if (fd == listener) {
            int client = accept(listener, 0, 0), node = socket(AF_INET, SOCK_STREAM, 0);
            if (client < 0 || connect(node, (void *)&address, sizeof address)) return 1;
            watch(client, node);
            watch(node, client);
            continue;
        }
        ssize_t length = read(fd, bytes, sizeof bytes);
        if (length <= 0 || send(other[fd], bytes, length, MSG_NOSIGNAL) != length) {
            close(other[fd]);
            close(fd);
        }
    }
}
