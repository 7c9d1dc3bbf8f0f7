name: Unload the AppArmor profile of mysqld
description: >-
  The runners have MySQL installed. Its profile confines /usr/sbin/mysqld in every container that has no profile of its own.
runs:
  using: composite
  steps:
    - shell: bash
      run: |
        if sudo grep --quiet '^/usr/sbin/mysqld ' /sys/kernel/security/apparmor/profiles; then
          sudo apparmor_parser -R /etc/apparmor.d/usr.sbin.mysqld
        fi
