//! `config.providers` (KIP-421): placeholders such as `${env:NAME}` and `${file:PATH:KEY}`.
//!
//! Kafka keeps the text of a placeholder that it cannot resolve. That text can become a guessable
//! password, so it is an error here.

use crate::parser::{parse, trim};
use crate::pipes::read_file_or_pipe;
use regex_lite::Regex;
use std::collections::BTreeMap;
use std::path::Path;

const PROVIDERS: &str = "config.providers";
const PACKAGE: &str = "org.apache.kafka.common.config.provider.";

/// A setting whose placeholder or provider is unusable.
#[derive(Debug)]
pub struct Unresolved {
    /// The name of the setting.
    pub name: String,
    /// The cause and the remedy.
    pub reason: String,
}

enum Provider {
    Env { allowlist: Regex },
    File { allowed_paths: String },
    Directory { allowed_paths: String },
}

/// Replaces every placeholder, and removes the providers' own settings that it has applied.
/// Returns the substituted texts, which the caller must keep out of its messages.
///
/// # Errors
/// A provider is not supported, or a placeholder has no value.
pub fn resolve_placeholders(
    settings: &mut BTreeMap<String, String>,
) -> Result<Vec<String>, Unresolved> {
    let aliases = settings.get(PROVIDERS).cloned().unwrap_or_default();
    let mut providers = BTreeMap::new();
    for alias in aliases.split(',').map(trim).filter(|alias| !alias.is_empty()) {
        providers.entry(alias).or_insert_with(|| Provider::take(alias, settings));
    }
    let mut substituted = Vec::new();
    for (name, value) in settings {
        *value = substitute(value, &providers, &mut substituted)
            .map_err(|reason| Unresolved { name: name.clone(), reason })?;
    }
    Ok(substituted)
}

fn substitute(
    value: &str,
    providers: &BTreeMap<&str, Result<Provider, String>>,
    substituted: &mut Vec<String>,
) -> Result<String, String> {
    let (mut resolved, mut rest) = (String::new(), value);
    while let Some((before, after)) = rest.split_once("${")
        && let Some((inner, after)) = after.split_once('}')
    {
        resolved.push_str(before);
        rest = after;
        let Some((alias, reference)) = inner.split_once(':') else {
            // This is not a placeholder: mapping rules name their groups in this way.
            resolved.extend(["${", inner, "}"]);
            continue;
        };
        // The text may be part of a password, so this message does not quote it.
        let provider = providers.get(alias).ok_or(
            "the value has a ${provider:...} placeholder, but config.providers does not list that \
             provider; add it, and set config.providers.NAME.class",
        )?;
        let (path, key) = reference.split_once(':').unwrap_or(("", reference));
        let text = provider.as_ref().map_err(String::clone).and_then(|one| one.get(path, key));
        let text = text.map_err(|why| format!("${{{inner}}} cannot be resolved: {why}"))?;
        resolved.push_str(&text);
        substituted.push(trim(&text).to_owned());
    }
    Ok(resolved + rest)
}

impl Provider {
    fn take(alias: &str, settings: &mut BTreeMap<String, String>) -> Result<Self, String> {
        let mut take = |name: &str| {
            settings.remove(&format!("{PROVIDERS}.{alias}.{name}")).map(|v| trim(&v).to_owned())
        };
        let class = take("class").unwrap_or_default();
        match class.strip_prefix(PACKAGE).unwrap_or(&class) {
            "EnvVarConfigProvider" | "io.strimzi.kafka.EnvVarConfigProvider" => {
                let pattern = take("param.allowlist.pattern").unwrap_or_else(|| ".*".to_owned());
                let allowlist = Regex::new(&format!("^(?:{pattern})$")).map_err(|error| {
                    format!("correct {PROVIDERS}.{alias}.param.allowlist.pattern: {error}")
                })?;
                Ok(Self::Env { allowlist })
            }
            "FileConfigProvider" => {
                Ok(Self::File { allowed_paths: take("param.allowed.paths").unwrap_or_default() })
            }
            "DirectoryConfigProvider" => Ok(Self::Directory {
                allowed_paths: take("param.allowed.paths").unwrap_or_default(),
            }),
            _ => Err(format!(
                "set {PROVIDERS}.{alias}.class to {PACKAGE}EnvVarConfigProvider, FileConfigProvider \
                 or DirectoryConfigProvider; other providers are not supported"
            )),
        }
    }

    fn get(&self, path: &str, key: &str) -> Result<String, String> {
        match self {
            Self::Env { .. } if !path.is_empty() => {
                Err("this provider takes no path or default; name only the variable".to_owned())
            }
            Self::Env { allowlist } if !allowlist.is_match(key) => {
                Err("add the variable to the provider's allowlist.pattern".to_owned())
            }
            Self::Env { .. } => std::env::var(key)
                .map_err(|_| format!("set the environment variable {key} to a UTF-8 value")),
            _ if path.is_empty() => Err("write it as ${provider:PATH:KEY}".to_owned()),
            Self::File { allowed_paths } => {
                let text = read(Path::new(path), allowed_paths)?;
                let entries = parse(&text)?;
                let entry = entries.into_iter().rfind(|entry| entry.name == key);
                entry.map(|entry| entry.value).ok_or_else(|| format!("add {key} to {path}"))
            }
            Self::Directory { .. } if key.contains('/') => {
                Err("the key must be the name of a file in the directory".to_owned())
            }
            Self::Directory { allowed_paths } => read(&Path::new(path).join(key), allowed_paths),
        }
    }
}

/// Reads a provider's file. Kafka decodes these files as UTF-8, unlike `server.properties`.
fn read(path: &Path, allowed_paths: &str) -> Result<String, String> {
    let failed = |error| format!("{error}; check that {} is a readable UTF-8 file", path.display());
    let real = path.canonicalize().map_err(failed)?;
    let allows =
        |allowed| Path::new(trim(allowed)).canonicalize().is_ok_and(|top| real.starts_with(top));
    if !allowed_paths.is_empty() && !allowed_paths.split(',').any(allows) {
        return Err("add the path to the provider's allowed.paths".to_owned());
    }
    let text = crate::text_file::decode_verbatim(&read_file_or_pipe(path).map_err(failed)?);
    text.map_err(|why| format!("{}: {why}", path.display()))
}

#[cfg(test)]
mod tests {
    use super::*;
    use runtime::fs::TemporaryDir;

    fn resolve(value: &str) -> Result<String, String> {
        let dir = TemporaryDir::new(&std::env::temp_dir(), "weir-test").unwrap();
        std::fs::create_dir(dir.path().join("in")).unwrap();
        for file in ["in/secrets", "outside"] {
            std::fs::write(dir.path().join(file), "key=pä${e:PATH}").unwrap();
        }
        let text = format!(
            "config.providers=e, f,d,vault\nconfig.providers.e.class={PACKAGE}EnvVarConfigProvider\n\
             config.providers.e.param.allowlist.pattern=PATH|WEIR_.*\n\
             config.providers.f.class={PACKAGE}FileConfigProvider\n\
             config.providers.f.param.allowed.paths=@/in\nconfig.providers.vault.class=x.Vault\n\
             config.providers.d.class={PACKAGE}DirectoryConfigProvider\nx={value}"
        );
        let entries = parse(&text.replace('@', dir.path().to_str().unwrap())).unwrap();
        let mut settings = entries.into_iter().map(|entry| (entry.name, entry.value)).collect();
        resolve_placeholders(&mut settings).map_err(|error| error.reason)?;
        assert_eq!(settings.len(), 2);
        Ok(settings.remove("x").unwrap())
    }

    #[test]
    fn each_provider_substitutes_once() {
        assert_eq!(resolve("${e:PATH}").unwrap(), std::env::var("PATH").unwrap());
        assert_eq!(resolve("a${f:@/in/secrets:key}${cn}${").unwrap(), "apä${e:PATH}${cn}${");
        assert_eq!(resolve("${d:@/in:secrets}").unwrap(), "key=pä${e:PATH}");
    }

    #[test]
    fn an_unresolved_placeholder_is_an_error() {
        for (value, remedy) in [
            ("${env:PATH}", "does not list"),
            ("${vault:a:b}", "config.providers.vault.class"),
            ("${e:WEIR_UNSET}", "set the environment variable"),
            ("${e:HOME}", "allowlist.pattern"),
            ("${f:@/in/secrets:other}", "add other"),
            ("${f:@/in/../outside:key}", "allowed.paths"),
            ("${d:@/in:../outside}", "name of a file"),
            ("${d:@/in:missing}", "readable"),
        ] {
            let error = resolve(value).unwrap_err();
            assert!(error.contains(remedy), "{value}: {error}");
        }
    }
}
