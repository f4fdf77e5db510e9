//! The environment variables that a started process receives.
//!
//! The list names what is allowed, so a variable that a program learns to read later is safe by
//! default. No allowed variable holds an address or a credential.

use std::ffi::{OsStr, OsString};

/// The proxy through which installers download, in place of the standard variables.
pub const INSTALL_PROXY: &str = "XTASK_INSTALL_PROXY";

const SYSTEM: &str = "CI HOME LANG LC_ALL LD_LIBRARY_PATH LOGNAME PATH RUST_BACKTRACE TMPDIR USER";
const TOOLCHAINS: &str = "AR CARGO_HOME CARGO_INCREMENTAL CARGO_NET_OFFLINE CC CFLAGS CXX CXXFLAGS \
    DEBEMAIL GOCACHE GOMODCACHE GOPATH GOROOT JAVA_HOME PKG_CONFIG_PATH PYENV_ROOT PYENV_VERSION \
    RUSTC RUSTFLAGS RUSTUP_HOME RUSTUP_TOOLCHAIN SOURCE_DATE_EPOCH";
/// The variables that choose the seeds, the sizes and the programs of tests.
const TEST_CONTROLS: &str = "LOADGEN RELEASES WEIR WEIR_BENCH_PROGRAMS \
    WEIR_CLUSTER_OF_ONE WEIR_CONNECTIONS WEIR_DOCS WEIR_FROM WEIR_FUZZ_RUNS WEIR_IMAGES WEIR_KILLS \
    WEIR_MUTANT WEIR_OWN_NETWORK WEIR_PROGRAMS_ARE_BUILT WEIR_RECORDED_SEEDS \
    WEIR_RUNS WEIR_SEED WEIR_STORY \
    WEIR_KARAPACE WEIR_TRANSCRIPTS WRITE_FIXTURES XTASK_NETWORK";
const PREFIXES: [&str; 4] = ["CARGO_BUILD_", "CARGO_PROFILE_", "CARGO_TARGET_", "CARGO_TERM_"];

/// `weir` reads its default profile from this directory, which cannot exist.
const NO_CONFIG: (&str, &str) = ("XDG_CONFIG_HOME", "/proc/self/no-config");

type Variables = Vec<(OsString, OsString)>;

/// The allowed variables of `inherited`.
pub(crate) fn for_tests(inherited: impl Iterator<Item = (OsString, OsString)>) -> Variables {
    let allowed = inherited.filter(|(name, _)| name.to_str().is_some_and(is_allowed));
    allowed.chain([(NO_CONFIG.0.into(), NO_CONFIG.1.into())]).collect()
}

fn is_allowed(name: &str) -> bool {
    let mut names = [SYSTEM, TOOLCHAINS, TEST_CONTROLS].into_iter().flat_map(str::split_whitespace);
    names.any(|allowed| allowed == name) || PREFIXES.iter().any(|prefix| name.starts_with(prefix))
}

/// All of `inherited`, because package managers take mirrors and certificates from many variables.
/// Only [`INSTALL_PROXY`] selects a proxy.
pub(crate) fn for_installers(inherited: impl Iterator<Item = (OsString, OsString)>) -> Variables {
    let mut variables: Variables = inherited.filter(|(name, _)| !is_proxy(name)).collect();
    let proxy = variables.iter().find(|(name, _)| name == INSTALL_PROXY).map(|pair| pair.1.clone());
    if let Some(proxy) = proxy {
        let names = ["http_proxy", "https_proxy", "HTTP_PROXY", "HTTPS_PROXY"];
        variables.extend(names.map(|name| (name.into(), proxy.clone())));
    }
    variables
}

/// Whether a variable selects a proxy, as `https_proxy` and `npm_config_proxy` do.
#[must_use]
pub fn is_proxy(name: &OsStr) -> bool {
    let name = name.to_string_lossy().to_ascii_uppercase();
    name.ends_with("_PROXY") && !name.ends_with("NO_PROXY") && name != INSTALL_PROXY
}

#[cfg(test)]
mod tests {
    use super::*;

    fn filtered(
        filter: fn(std::vec::IntoIter<(OsString, OsString)>) -> Variables,
        text: &str,
    ) -> String {
        let pairs = text.split_whitespace().filter_map(|word| word.split_once('='));
        let pairs: Variables = pairs.map(|(name, value)| (name.into(), value.into())).collect();
        let shown = |(name, value): &(OsString, OsString)| {
            format!("{}={}", name.display(), value.display())
        };
        filter(pairs.into_iter()).iter().map(shown).collect::<Vec<_>>().join(" ")
    }

    #[test]
    fn tests_get_no_address_credential_or_profile() {
        let inherited = "PATH=/bin LOADGEN_BOOTSTRAP_SERVER=x WEIR_PROFILE=x WEIR_BOOTSTRAP_SERVER=x \
                         AWS_ENDPOINT_URL=x https_proxy=x CARGO_HTTP_PROXY=x KAFKA_OPTS=x WEIR_KAFKA=x \
                         XDG_CONFIG_HOME=x NOTIFY_SOCKET=x XTASK_INSTALL_PROXY=x WEIR_SEED=7";
        let expected = "PATH=/bin WEIR_SEED=7 XDG_CONFIG_HOME=/proc/self/no-config";
        assert_eq!(filtered(for_tests, inherited), expected);
    }

    #[test]
    fn installers_keep_their_mirrors_and_use_only_the_named_proxy() {
        let inherited =
            "PIP_INDEX_URL=m GOPROXY=m no_proxy=n ALL_PROXY=x https_proxy=x npm_config_proxy=x";
        assert_eq!(filtered(for_installers, inherited), "PIP_INDEX_URL=m GOPROXY=m no_proxy=n");
        let named = filtered(for_installers, "https_proxy=x XTASK_INSTALL_PROXY=p");
        assert!(named.contains(" https_proxy=p") && !named.contains("=x"), "{named}");
    }
}
