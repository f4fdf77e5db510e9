//! Parses the `weir.remote.storage.*` settings.

use crate::credential_source::{self, CREDENTIALS, KEY_SETTINGS, uses_tls};
use crate::object::is_valid_key;
use aws::endpoint;
use aws::source::{Lookup, Source, endpoint_from};
use http::Url;
use http::proxy::Proxies;
use percent_encoding::percent_decode_str;
use std::fmt;
use std::path::PathBuf;
use std::sync::Arc;
use transport::ServiceTls;

const URL: &str = "weir.remote.storage.url";
pub(crate) const ENDPOINT: &str = "weir.remote.storage.endpoint";
pub(crate) const REGION: &str = "weir.remote.storage.region";
const PATH_STYLE: &str = "weir.remote.storage.path.style";
pub(crate) const CA_FILE: &str = "weir.remote.storage.ca.file";
pub(crate) const ENCRYPTION: &str = "weir.remote.storage.server.side.encryption";
const KMS_KEY: &str = "weir.remote.storage.kms.key.id";

/// Where the object store is and how to authenticate. `Debug` shows only the location.
#[derive(Clone)]
pub struct StoreConfig(pub(crate) Location);

#[derive(Clone)]
pub(crate) enum Location {
    Directory(PathBuf),
    S3(Arc<S3Config>),
}

pub(crate) struct S3Config {
    pub(crate) bucket: String,
    /// Empty, or a key with a final slash.
    pub(crate) prefix: String,
    /// With virtual-hosted addressing, the host starts with the bucket's name.
    pub(crate) endpoint: Url,
    pub(crate) is_path_style: bool,
    pub(crate) region: String,
    pub(crate) credentials: Option<Source>,
    /// Trusts the CA file. Without one, the truststore of the system applies.
    pub(crate) tls: Option<ServiceTls>,
    /// The headers with which every PUT asks for server-side encryption.
    pub(crate) encryption: Vec<(&'static str, String)>,
    pub(crate) proxies: Proxies,
}

impl StoreConfig {
    /// Reads the settings, and returns `None` if the URL is unset. An empty value counts as unset.
    ///
    /// The `AWS_*` environment variables supply what the settings omit. They are all ignored if the
    /// settings have both an endpoint and an access key, as they do in the simulator.
    ///
    /// # Errors
    /// The error is one line that names the setting and the remedy. It holds no secret.
    pub fn from_settings(get: &dyn Fn(&str) -> Option<String>) -> Result<Option<Self>, String> {
        Self::from_sources(get, &|name| std::env::var(name).ok())
    }

    pub(crate) fn from_sources(get: Lookup<'_>, env: Lookup<'_>) -> Result<Option<Self>, String> {
        let trimmed =
            |value: String| Some(value.trim().to_owned()).filter(|value| !value.is_empty());
        let get = |name: &str| get(name).and_then(trimmed);
        let Some(url) = get(URL) else { return Ok(None) };
        let uses_env = get(ENDPOINT).is_none() || get(KEY_SETTINGS[0]).is_none();
        let proxies = Proxies::with_variables(&get, env)?;
        let env = |name: &str| if uses_env { env(name).and_then(trimmed) } else { None };
        let location = match url.split_once("://") {
            Some(("s3", rest)) => Location::S3(Arc::new(s3_config(rest, &get, &env, proxies)?)),
            Some(("file", path)) if path.starts_with('/') => {
                Location::Directory(directory(path, &get)?)
            }
            _ => {
                return Err(format!(
                    "{URL}: the value is not supported; use s3://BUCKET/PREFIX or file:///DIRECTORY"
                ));
            }
        };
        Ok(Some(Self(location)))
    }

    /// A store in a local directory.
    #[must_use]
    pub fn of_directory(path: PathBuf) -> Self {
        Self(Location::Directory(path))
    }

    /// The URL of the store, for logs.
    #[must_use]
    pub fn location(&self) -> String {
        match &self.0 {
            Location::Directory(path) => format!("file://{}", path.display()),
            Location::S3(config) => {
                format!("s3://{}/{}", config.bucket, config.prefix).trim_end_matches('/').to_owned()
            }
        }
    }
}

impl fmt::Debug for StoreConfig {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.debug_tuple("StoreConfig").field(&self.location()).finish()
    }
}

fn directory(path: &str, get: Lookup<'_>) -> Result<PathBuf, String> {
    let mut for_s3 = [ENDPOINT, REGION, PATH_STYLE, CA_FILE, ENCRYPTION, KMS_KEY]
        .into_iter()
        .chain(KEY_SETTINGS);
    let has_source = get(CREDENTIALS).is_some_and(|source| !source.eq_ignore_ascii_case("auto"));
    if let Some(name) =
        for_s3.find(|name| get(name).is_some()).or(has_source.then_some(CREDENTIALS))
    {
        return Err(format!("{name} applies only to an s3:// URL; remove it, or change {URL}"));
    }
    let decoded = percent_decode_str(path.trim_end_matches('/')).decode_utf8().ok();
    let decoded = decoded.filter(|path| !path.is_empty() && !path.contains(char::is_control));
    let path = decoded.ok_or_else(|| {
        format!("{URL}: the path is not valid; name a directory, as in file:///var/lib/weir-remote")
    })?;
    Ok(PathBuf::from(path.into_owned()))
}

fn s3_config(
    rest: &str,
    get: Lookup<'_>,
    env: Lookup<'_>,
    proxies: Proxies,
) -> Result<S3Config, String> {
    let rest = rest.strip_suffix('/').unwrap_or(rest);
    if !is_valid_key(rest) {
        return Err(format!(
            "{URL}: the bucket or the prefix is not valid; use s3://BUCKET/PREFIX with only letters, \
             digits, '.', '_' and '-' between single slashes"
        ));
    }
    let (bucket, prefix) = match rest.split_once('/') {
        Some((bucket, prefix)) => (bucket.to_owned(), format!("{prefix}/")),
        None => (rest.to_owned(), String::new()),
    };
    let region = region(get, env)?;
    let custom = match endpoint_from(get, &[ENDPOINT])? {
        Some(endpoint) => Some(endpoint),
        None => endpoint_from(env, &["AWS_ENDPOINT_URL_S3", "AWS_ENDPOINT_URL"])?,
    };
    // The wildcard certificate of AWS does not cover a bucket name with a dot.
    let is_label =
        !bucket.contains(|letter: char| letter.is_ascii_uppercase() || "._".contains(letter));
    let is_path_style = match get(PATH_STYLE).map(|value| value.to_ascii_lowercase()).as_deref() {
        None => custom.is_some() || !is_label,
        Some("true") => true,
        Some("false") => false,
        Some(_) => {
            return Err(format!("{PATH_STYLE}: the value is not supported; use true or false"));
        }
    };
    let mut endpoint = custom.unwrap_or_else(|| endpoint::of_aws("s3", &region));
    if !is_path_style {
        if endpoint.ip().is_some() {
            return Err(format!(
                "{PATH_STYLE}=false needs an endpoint with a host name; set it to true"
            ));
        }
        endpoint.host = format!("{bucket}.{}", endpoint.host);
    }
    let credentials = credential_source::choose(get, env, &region)?;
    if get(CA_FILE).is_some() && !endpoint.is_tls && !uses_tls(credentials.as_ref()) {
        return Err(format!(
            "{CA_FILE} applies only to an https:// endpoint; remove it, or change {ENDPOINT}"
        ));
    }
    let tls = get(CA_FILE).map(trusting).transpose()?;
    let encryption = encryption(get)?;
    Ok(S3Config {
        bucket,
        prefix,
        endpoint,
        is_path_style,
        region,
        credentials,
        tls,
        encryption,
        proxies,
    })
}

fn encryption(get: Lookup<'_>) -> Result<Vec<(&'static str, String)>, String> {
    let known = |value: String| {
        let mut all = ["AES256", "aws:kms", "aws:kms:dsse"].into_iter();
        all.find(|known| known.eq_ignore_ascii_case(&value)).ok_or_else(|| {
            format!("{ENCRYPTION}: the value is not supported; use AES256, aws:kms or aws:kms:dsse")
        })
    };
    let algorithm = get(ENCRYPTION).map(known).transpose()?;
    let mut headers =
        Vec::from_iter(algorithm.map(|name| ("x-amz-server-side-encryption", name.to_owned())));
    if let Some(key) = get(KMS_KEY) {
        if !algorithm.is_some_and(|name| name.starts_with("aws:kms")) {
            return Err(format!("{KMS_KEY} needs {ENCRYPTION}=aws:kms; set it, or remove the key"));
        }
        if !key.bytes().all(|byte| byte.is_ascii_graphic()) {
            return Err(format!("{KMS_KEY}: the value is not valid; use the key's ID or ARN"));
        }
        headers.push(("x-amz-server-side-encryption-aws-kms-key-id", key));
    }
    Ok(headers)
}

fn region(get: Lookup<'_>, env: Lookup<'_>) -> Result<String, String> {
    let sources = [(REGION, get), ("AWS_REGION", env), ("AWS_DEFAULT_REGION", env)];
    match sources.into_iter().find_map(|(name, lookup)| Some((name, lookup(name)?))) {
        None => Ok("us-east-1".to_owned()),
        Some((_, region)) if is_valid_key(&region) && !region.contains(['/', '.']) => Ok(region),
        Some((name, _)) => {
            Err(format!("{name}: the value is not a region; use a name such as eu-west-1"))
        }
    }
}

fn trusting(ca_file: String) -> Result<ServiceTls, String> {
    ServiceTls::trusting(Some(ca_file)).map_err(|error| error.replace("ssl.ca.location", CA_FILE))
}
