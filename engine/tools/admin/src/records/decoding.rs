//! The flags that select how keys and values are deserialized, which `weir consume` and the console
//! share.

use clap::Args;
use clap::builder::{PossibleValuesParser, TypedValueParser};
use client::{ConsumedRecord, Settings};
use deserializer::{Deserializer, Outcome, Registry, TopicDecoder};

#[derive(Args, Clone)]
pub(crate) struct RegistryFlag {
    /// Deserialize Avro, Protobuf and JSON Schema records with this schema registry, as
    /// http[s]://[USER:PASSWORD@]HOST[:PORT]
    #[arg(long, env = "WEIR_SCHEMA_REGISTRY", hide_env_values = true, value_name = "URL")]
    schema_registry: Option<String>,
}

impl RegistryFlag {
    pub(crate) fn url(&self) -> Option<&str> {
        self.schema_registry.as_deref().filter(|url| !url.is_empty())
    }

    pub(crate) fn open(&self, settings: &Settings) -> Result<Option<Registry>, String> {
        let open =
            |url| settings.security.to_registry(http::HttpRequest::get(url)?).map(Registry::new);
        self.url().map(open).transpose().map_err(|why| format!("--schema-registry: {why}"))
    }
}

pub(super) fn deserializer() -> impl TypedValueParser<Value = Deserializer> {
    PossibleValuesParser::new(Deserializer::ALL.map(Deserializer::name))
        .map(|name| Deserializer::from_name(&name).expect("the parser accepts only these names"))
}

/// The deserialized key and value of a record.
#[derive(Default)]
pub(crate) struct DecodedRecord {
    pub(crate) key: Outcome,
    pub(crate) value: Outcome,
    /// Why a key that was then read as an integer could not be read with a schema.
    pub(crate) key_doubt: Option<String>,
}

/// The records that were deserialized in one batch with an earlier record.
#[derive(Default)]
pub(crate) struct ReadAhead(std::vec::IntoIter<[Outcome; 2]>);

impl ReadAhead {
    /// Deserializes the first of `records`. Each call passes the records after that of the previous
    /// call, and at least one.
    pub(crate) async fn next<'a>(
        &mut self,
        decoder: &TopicDecoder<'_>,
        records: impl Iterator<Item = &'a ConsumedRecord>,
    ) -> DecodedRecord {
        if self.0.as_slice().is_empty() {
            let parts = records.map(|record| [record.key.as_deref(), record.value.as_deref()]);
            self.0 = decoder.decode_some(parts).await.into_iter();
        }
        let [key, value] = self.0.next().expect("a batch has its first record");
        DecodedRecord { key, value, key_doubt: None }
    }
}

impl DecodedRecord {
    /// The key and the value as text shows them: JSON if they were deserialized, else their bytes.
    pub(crate) fn shown<'a>(&'a self, record: &'a ConsumedRecord) -> [Option<&'a [u8]>; 2] {
        let shown = |outcome: &'a Outcome, bytes: &'a Option<Vec<u8>>| match outcome {
            Some(Ok(decoded)) => Some(decoded.json.as_bytes()),
            _ => bytes.as_deref(),
        };
        [shown(&self.key, &record.key), shown(&self.value, &record.value)]
    }
}
