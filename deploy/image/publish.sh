#!/bin/bash
# Pushes the OCI archives that `cargo xtask dist` wrote on amd64 and on arm64 as one image index.
#
# Usage: publish.sh REGISTRY/NAME USER SOURCE_URL ARCHIVE ARCHIVE <PASSWORD_FILE
#
# The index gets its version as a tag, and a published version is never replaced. The moving tags are
# `latest` and the other tags of the archives. They follow the highest version that is no pre-release.
# SOURCE_URL is the address of the source repository, to which a registry may link the image.
#
# It needs skopeo and jq. After a failure, run it again to add the missing tags.
set -o errexit -o nounset -o pipefail
shopt -s inherit_errexit

readonly OCI=org.opencontainers.image

fail() {
    echo "publish.sh: $*" >&2
    exit 1
}

if (($# < 4)); then
    echo "usage: $0 REGISTRY/NAME USER SOURCE_URL ARCHIVE ARCHIVE <PASSWORD_FILE" >&2
    exit 2
fi
# Registries reject capital letters, which the name of an account may have.
repository=${1,,} user=$2 source_url=$3
registry=${repository%%/*}
# skopeo would send a name without a host to Docker Hub.
[[ $repository == */?* && $registry == *[.:]* ]] ||
    fail "$1 names no registry; use the form registry.example.com/NAME or HOST:PORT/NAME"
[[ ${repository#*/} =~ ^[a-z0-9]([a-z0-9._/-]*[a-z0-9])?$ ]] ||
    fail "$1 is not a repository name; pass it without a tag"
[[ $source_url == http*://?* ]] || fail "SOURCE_URL must be a URL, but is '$source_url'"
password=$(cat)
[[ $user && $password ]] || fail "pass a user as the second argument, and its password on standard input"

work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
layout=$work/layout
export REGISTRY_AUTH_FILE=$work/auth.json

blob() {
    echo "$layout/blobs/${1/://}"
}

# Adds the blobs of an archive to the layout, and prints its manifest's descriptor, labels and tags.
unpack() {
    local manifest config
    tar -xf "$1" -C "$layout" oci-layout index.json blobs || fail "$1 is not an OCI archive"
    manifest=$(jq -r '.manifests[0].digest' "$layout/index.json")
    config=$(jq -r .config.digest "$(blob "$manifest")")
    jq --arg oci $OCI --slurpfile config "$(blob "$config")" '$config[0] as $image | {
        descriptor: (.manifests[0] | {mediaType, digest, size, platform: ($image | {architecture, os})}),
        labels: $image.config.Labels,
        tags: [.manifests[].annotations[$oci + ".ref.name"]]
    }' "$layout/index.json"
}

# Prints the distinct values of a label among the archives.
label() {
    jq -r --arg name "$OCI.$1" 'map(.labels[$name]) | unique | join(" and ")' "$work/images.json"
}

check_archives() {
    local found
    found=$(jq -r 'map(.descriptor.platform.architecture) | join(", ")' "$work/images.json")
    [[ $found == "amd64, arm64" ]] ||
        fail "pass one archive for amd64 and one for arm64; the archives are for $found"
    [[ $version != *" and "* ]] || fail "the archives have different versions: $version"
    [[ $revision != *" and "* ]] || fail "the archives are builds of different commits: $revision"
    [[ $revision ]] || fail "the archives name no commit; build them with cargo xtask dist"
    [[ $version =~ ^[0-9]+\.[0-9]+\.[0-9]+(-[0-9A-Za-z.-]+)?$ ]] ||
        fail "the version '$version' cannot be a tag; use the form 1.2.3 or 1.2.3-rc.1"
}

# Makes the index of both images the only entry of the layout, and prints its digest.
write_index() {
    local index=$work/index type=application/vnd.oci.image.index.v1+json digest
    jq -cj --arg type $type --arg key $OCI.source --arg url "$source_url" '{
        schemaVersion: 2, mediaType: $type, manifests: map(.descriptor),
        annotations: (.[0].labels + {($key): $url})
    }' "$work/images.json" >"$index"
    digest=sha256:$(sha256sum <"$index" | cut -d ' ' -f 1)
    cp "$index" "$(blob "$digest")"
    jq -n --arg mediaType $type --arg digest "$digest" --argjson size "$(wc -c <"$index")" \
        '{schemaVersion: 2, manifests: [{$mediaType, $digest, $size}]}' >"$layout/index.json"
    echo "$digest"
}

copy() {
    skopeo copy --quiet --all --preserve-digests --retry-times 3 "$@"
}

# Prints an annotation of the index that a tag names, or nothing if the tag does not exist.
published() {
    local index
    if index=$(skopeo inspect --raw --retry-times 3 "docker://$repository:$1" 2>"$work/error"); then
        jq -r --arg name "$OCI.$2" '.annotations[$name] // "(none)"' <<<"$index"
    elif ! grep -q 'manifest unknown' "$work/error"; then
        fail "cannot read $repository:$1: $(<"$work/error")"
    fi
}

tag_version() {
    local existing
    existing=$(published "$version" revision)
    if [[ ! $existing ]]; then
        copy "docker://$repository@$digest" "docker://$repository:$version"
        echo "Published $repository:$version as $digest."
    elif [[ $existing == "$revision" ]]; then
        # A second build of a commit differs from the first if Debian has updated a package.
        echo "Kept $repository:$version, which is already published."
    else
        fail "$repository:$version is a build of commit $existing, not of $revision; release a new version"
    fi
}

move_tag() {
    local current
    current=$(published "$1" version)
    if [[ $current == [0-9]* ]] && ! printf '%s\n' "$current" "$version" | sort --version-sort -C; then
        echo "Kept $repository:$1 at the higher version $current."
    else
        copy "docker://$repository:$version" "docker://$repository:$1"
        echo "Moved $repository:$1 to version $version."
    fi
}

mkdir "$layout"
for archive in "${@:4}"; do
    unpack "$archive"
done >"$work/images"
jq --slurp 'sort_by(.descriptor.platform.architecture)' "$work/images" >"$work/images.json"
version=$(label version)
revision=$(label revision)
check_archives
digest=$(write_index)

printf %s "$password" | skopeo login --username "$user" --password-stdin "$registry" >/dev/null
# The upload sets no tag, so a failure leaves no tag on an incomplete image. It also creates the
# repository, after which the registry reports a missing tag as such, and not as denied access.
copy "oci:$layout" "docker://$repository@$digest"
tag_version
if [[ $version != *-* ]]; then
    for tag in $(jq -r --arg version "$version" '.[0].tags - [$version] | .[]' "$work/images.json") latest; do
        move_tag "$tag"
    done
fi
