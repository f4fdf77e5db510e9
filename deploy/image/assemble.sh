#!/bin/bash
# Writes the image's root file system as a tar file. The Dockerfile and `cargo xtask dist` call it.
#
# Usage: assemble.sh WEIR THIRD_PARTY_LICENSES OUTPUT [PACKAGES]
#        assemble.sh --download PACKAGES
#
# With a PACKAGES directory that --download has filled, it needs no network.
#
# It needs apt's package lists but not root. The libraries come from the distribution that it runs
# on, so WEIR must have been built there.
set -o errexit -o nounset -o pipefail
shopt -s nullglob
umask 022

here=$(dirname "$(realpath "$0")")
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
root=$work/root

# Debian's BusyBox has no `nc -z`, which most health checks for Kafka use.
packages=(libc6 libgcc-s1 bash libtinfo6 busybox netcat-openbsd libbsd0 libmd0 ca-certificates)
# User 1000 and every user of group 0 can write these directories.
writable=(bitnami etc/confluent/docker etc/kafka home/appuser mnt/shared/config var/lib/kafka
    opt/{,bitnami/}kafka/config kafka tmp/kafka-logs tmp/kraft-{broker,combined,controller}-logs)

download_packages() {
    local base
    mkdir -p "$1"
    # The copyright file of libgcc-s1 is in the package gcc-VERSION-base.
    base=$(apt-cache depends libgcc-s1 | grep -o 'gcc-[0-9]*-base' | sort -u) || base=
    if ! (cd "$1" && apt-get download -qq "${packages[@]}" "$base" base-files 2>"$work/apt.log"); then
        echo "assemble.sh: cannot download Debian's packages; run apt-get update:" \
            "$(tail -n 1 "$work/apt.log")" >&2
        exit 1
    fi
}

if [[ $# == 2 && $1 == --download ]]; then
    download_packages "$2"
    exit
elif [[ $# != [34] ]]; then
    echo "usage: $0 WEIR THIRD_PARTY_LICENSES OUTPUT [PACKAGES], or $0 --download PACKAGES" >&2
    exit 2
fi
debs=${4:-$work}
[[ $# == 4 ]] || download_packages "$debs"

unpack_packages() {
    local deb name directory
    for directory in bin sbin lib lib64; do
        mkdir -p "$root/usr/$directory"
        ln -s "usr/$directory" "$root/$directory"
    done
    mkdir -p "$work/base-files" "$root"/{etc,usr/share/doc,var/lib/dpkg/status.d}
    for deb in "$debs"/*.deb; do
        name=$(dpkg-deb --field "$deb" Package)
        directory=$root
        [[ $name != base-files ]] || directory=$work/base-files
        dpkg-deb --fsys-tarfile "$deb" | tar -x --keep-directory-symlink -C "$directory"
        # Vulnerability scanners read the packages and their versions from this directory.
        dpkg-deb --field "$deb" >"$root/var/lib/dpkg/status.d/$name"
    done
    cp -a "$work"/base-files/usr/share/common-licenses "$root/usr/share/"
    cp -a "$work"/base-files/usr/share/doc/base-files "$root/usr/share/doc/"
    cp "$work"/base-files/usr/lib/os-release "$root/etc/"
    # The package's installation script would build this bundle, which verifies HTTPS servers.
    mkdir -p "$root/etc/ssl/certs"
    awk 1 "$root"/usr/share/ca-certificates/mozilla/*.crt </dev/null >"$root/etc/ssl/certs/ca-certificates.crt"
    [[ -s $root/etc/ssl/certs/ca-certificates.crt ]] || {
        echo "assemble.sh: $debs lacks the package ca-certificates; download the packages again" >&2
        exit 1
    }
    rm -rf "$root"/{etc/ca-certificates,usr/sbin/update-ca-certificates}
    rm -rf "$root"/usr/lib/*/gconv "$root"/usr/bin/{bashbug,clear_console} "$root/etc/skel"
    find "$root/usr/share" -mindepth 1 -maxdepth 1 ! -name doc ! -name common-licenses \
        -exec rm -r {} +
    rm -rf "$root"/usr/share/doc/*/examples
    find "$root/usr/share/doc" -mindepth 2 ! -name copyright -delete
}

link_commands() {
    local applet
    # Commands that were written for Confluent's image expect sh to be Bash.
    ln -s bash "$root/usr/bin/sh"
    ln -s nc.openbsd "$root/usr/bin/nc"
    for applet in $("$root/usr/bin/busybox" --list); do
        [[ -e $root/usr/bin/$applet ]] || ln -s busybox "$root/usr/bin/$applet"
    done
}

create_directories() {
    mkdir -p "$root"/{dev,proc,sys,run,tmp,var/tmp,{bitnami/,var/lib/,}kafka/data} \
        "$root"/{etc/kafka/secrets,opt/kafka/config/kraft} "${writable[@]/#/$root/}" \
        "$root"/opt/{,bitnami/}kafka/{bin,config}
    chmod 1777 "$root"/{,var/}tmp
    # Start commands name these files. An empty one leaves the image's defaults in place.
    touch "$root"/etc/kafka/{kafka,server}.properties \
        "$root"/opt/kafka/config/{,kraft/}server.properties
    printf '%s\n' root:x:0:0::/:/bin/bash appuser:x:1000:1000::/home/appuser:/bin/bash \
        >"$root/etc/passwd"
    # Directories that were prepared for Bitnami's image are writable by group 0.
    printf '%s\n' root:x:0:appuser appuser:x:1000: >"$root/etc/group"
    echo 'hosts: files dns' >"$root/etc/nsswitch.conf"
}

# Installs a script of this directory at each of the paths.
install_script() {
    local path
    for path in "${@:2}"; do
        install -D "$here/scripts/$1" "$root/$path"
    done
}

install_scripts() {
    local file name directory
    install_script start usr/lib/weir/start etc/kafka/docker/run etc/confluent/docker/launch \
        opt/bitnami/scripts/kafka/run.sh run.sh
    install_script empty-step etc/confluent/docker/{configure,ensure} \
        opt/bitnami/scripts/kafka/setup.sh
    install_script confluent-run etc/confluent/docker/run
    install_script bash-config etc/confluent/docker/bash-config
    install_script bitnami-entrypoint opt/bitnami/scripts/kafka/entrypoint.sh entrypoint.sh
    install_script healthcheck usr/lib/weir/healthcheck
    for file in "$here"/scripts/{kafka,zookeeper}-* "$here"/tools/*; do
        name=${file##*/}
        install "$file" "$root/usr/lib/weir/"
        case $name in
            kafka-* | zookeeper-*)
                for directory in usr/bin opt/kafka/bin opt/bitnami/kafka/bin; do
                    ln -s "/usr/lib/weir/$name" "$root/$directory/$name"
                    ln -s "/usr/lib/weir/$name" "$root/$directory/$name.sh"
                done
                ;;
            cub) ln -s "/usr/lib/weir/$name" "$root/usr/bin/" ;;
        esac
    done
}

install_weir() {
    strip --strip-debug -o "$root/usr/bin/weir" "$1"
    chmod 755 "$root/usr/bin/weir"
    install -D -m 644 "$2" "$root/usr/share/doc/weir/THIRD-PARTY-LICENSES"
    install -m 644 "$here/../../LICENSE" "$root/usr/share/doc/weir/"
}

check_libraries() {
    local library
    for library in $(objdump -p "$root"/usr/bin/{weir,bash,busybox,nc.openbsd} |
        awk '$1 == "NEEDED" { print $2 }'); do
        if [[ ! $(find "$root/usr/lib" -name "$library") ]]; then
            echo "assemble.sh: the image lacks $library; add its package to the list" >&2
            exit 1
        fi
    done
}

# Equal inputs give an equal file, whichever user runs this script and whenever.
write_archive() {
    local options=(--directory "$root" --numeric-owner --group=0 --sort=name --format=gnu
        --mtime="@${SOURCE_DATE_EPOCH:-0}")
    tar -cf "$1" "${options[@]}" --owner=0 --anchored "${writable[@]/#/--exclude=./}" .
    tar -rf "$1" "${options[@]}" --owner=1000 --mode=g+w "${writable[@]/#/./}"
}

unpack_packages
link_commands
create_directories
install_scripts
install_weir "$1" "$2"
check_libraries
write_archive "$3"
