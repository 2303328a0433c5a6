/*
 * A posix_spawnp that returns before its child has done anything, as POSIX allows and as under QEMU's user emulation.
 * Preloaded before the C library. It applies only the process group. The child fails if its first argument is $FAILING.
 */
#define _GNU_SOURCE
#include <spawn.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

int posix_spawnp(pid_t *pid, const char *file, const posix_spawn_file_actions_t *actions,
                 const posix_spawnattr_t *attributes, char *const argv[], char *const envp[]) {
    const char *failing = getenv("FAILING");
    short flags;
    pid_t group;
    posix_spawnattr_getflags(attributes, &flags);
    posix_spawnattr_getpgroup(attributes, &group);
    *pid = fork();
    if (*pid < 0) abort();
    if (*pid > 0) return 0;
    usleep(200000);
    if (failing && !strcmp(argv[1], failing)) _exit(127);
    if ((flags & POSIX_SPAWN_SETPGROUP) && setpgid(0, group)) _exit(127);
    execvpe(file, argv, envp);
    _exit(127);
}
