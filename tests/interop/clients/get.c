/* Prints the response to GET /. Linked with musl, like programs on Alpine. */
#include <netdb.h>
#include <stdio.h>
#include <sys/socket.h>
#include <unistd.h>

int main(int count, char **words) {
    struct addrinfo wanted = {.ai_socktype = SOCK_STREAM}, *found;
    if (count != 2 || getaddrinfo(words[1], "80", &wanted, &found)) return 6;
    for (; found; found = found->ai_next) {
        int server = socket(found->ai_family, SOCK_STREAM, 0);
        if (connect(server, found->ai_addr, found->ai_addrlen)) continue;
        dprintf(server, "GET / HTTP/1.0\r\nHost: %s\r\n\r\n", words[1]);
        char said[4096];
        ssize_t size;
        while ((size = read(server, said, sizeof said)) > 0) write(1, said, size);
        return 0;
    }
    return 7;
}
