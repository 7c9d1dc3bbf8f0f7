/*
 * Linked into every static binary. Restricts glibc's name service switch to the two services that are part of the binary.
 *
 * For any other service in /etc/nsswitch.conf, such as myhostname, systemd or sss, a static glibc loads the system's module
 * and a second C library, and the process can crash.
 *
 * This is C because it must run before main() in all binaries, and the workspace forbids unsafe Rust.
 */
#include <nss.h>

__attribute__((constructor)) static void use_builtin_name_services(void) {
    static const char *const databases[] = {
        "aliases", "ethers", "group", "gshadow", "initgroups", "netgroup", "networks",
        "passwd", "protocols", "publickey", "rpc", "services", "shadow",
    };
    __nss_configure_lookup("hosts", "files dns");
    for (unsigned index = 0; index < sizeof databases / sizeof *databases; index++) {
        __nss_configure_lookup(databases[index], "files");
    }
}
