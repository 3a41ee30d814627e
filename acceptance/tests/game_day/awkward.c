// Programs that a tracer must not harm. Each waits for the file /go where it says so.
#include <errno.h>
#include <fcntl.h>
#include <linux/filter.h>
#include <linux/seccomp.h>
#include <pthread.h>
#include <stdio.h>
#include <string.h>
#include <sys/prctl.h>
#include <sys/syscall.h>
#include <time.h>
#include <unistd.h>

static void await_go(void) {
    while (access("/go", F_OK)) usleep(20000);
}

static void *tell_offset(void *unused) {
    for (;; usleep(50000)) printf("%ld\n", (time(NULL) - syscall(SYS_time, NULL) + 1800) / 3600);
    return unused;
}

static void *rest(void *unused) {
    for (;;) pause();
    return unused;
}

int main(int count, char **words) {
    pthread_t thread;
    setbuf(stdout, NULL);
    if (count < 2) return 0;
    if (!strcmp(words[1], "crash")) {
        await_go();
        *(volatile int *)NULL = 1;
    } else if (!strcmp(words[1], "exec")) {
        for (int n = 0; n < 4; n++) pthread_create(&thread, NULL, rest, NULL);
        usleep(3000);
        execl(words[0], words[0], NULL);
    } else if (!strcmp(words[1], "leave")) {
        pthread_create(&thread, NULL, tell_offset, NULL);
        await_go();
        pthread_exit(NULL);
    } else if (!strcmp(words[1], "filter")) {
        // It dies of any call but these three.
        struct sock_filter rules[] = {
            BPF_STMT(BPF_LD | BPF_W | BPF_ABS, 0),
            BPF_JUMP(BPF_JMP | BPF_JEQ | BPF_K, SYS_write, 3, 0),
            BPF_JUMP(BPF_JMP | BPF_JEQ | BPF_K, SYS_clock_nanosleep, 2, 0),
            BPF_JUMP(BPF_JMP | BPF_JEQ | BPF_K, SYS_restart_syscall, 1, 0),
            BPF_STMT(BPF_RET | BPF_K, SECCOMP_RET_KILL_PROCESS),
            BPF_STMT(BPF_RET | BPF_K, SECCOMP_RET_ALLOW),
        };
        struct sock_fprog filter = {sizeof rules / sizeof *rules, rules};
        int file = open("/file", O_WRONLY | O_CREAT | O_APPEND, 0600);
        if (prctl(PR_SET_NO_NEW_PRIVS, 1, 0, 0, 0) || prctl(PR_SET_SECCOMP, SECCOMP_MODE_FILTER, &filter)) return 1;
        for (;; usleep(50000)) puts(write(file, "x", 1) == 1 ? "written" : errno == ENOSPC ? "full" : "other");
    }
    return 1;
}
