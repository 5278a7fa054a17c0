// The process that holds a pod's namespaces. containerd ends it with SIGKILL.
#include <unistd.h>

int main(void) {
    for (;;) pause();
}
