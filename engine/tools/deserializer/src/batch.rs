//! Deserializes records in batches, so that one round trip to a worker serves many of them.

use crate::deserializers::{Decoded, Deserializer, Outcome, split_schema_id};
use crate::json::Document;
use crate::pool::{Aborted, Definition, Pending, Pool};
use crate::registry::Registry;
use std::rc::Rc;

/// The largest key or value that is deserialized. Its parsed form can be many times larger.
const INPUT_BYTES_MAX: usize = 2 << 20;
/// A record adds up to 4 bytes to a worker's progress, of which 4,096 may be unread.
const RECORDS_MAX: usize = 512;

/// Deserializes the records of one topic.
pub struct TopicDecoder<'a> {
    registry: Option<&'a Registry>,
    /// The subjects of keys and values under the topic name strategy.
    subjects: [Rc<str>; 2],
    deserializers: [Deserializer; 2],
}

/// The outcomes of consecutive records, and the keys and values whose outcomes are still missing.
#[derive(Default)]
struct Batch<'a> {
    outcomes: Vec<[Outcome; 2]>,
    pending: Vec<Pending<'a>>,
}

impl<'a> TopicDecoder<'a> {
    /// `deserializers` are those of the key and of the value.
    #[must_use]
    pub fn new(
        registry: Option<&'a Registry>,
        topic: &str,
        deserializers: [Deserializer; 2],
    ) -> Self {
        let subjects = ["key", "value"].map(|part| format!("{topic}-{part}").into());
        Self { registry, subjects, deserializers }
    }

    /// Whether it leaves every key and value as bytes, so that the caller need not pass them.
    #[must_use]
    pub fn keeps_bytes(&self) -> bool {
        self.deserializers.iter().all(|deserializer| match deserializer {
            Deserializer::Auto => self.registry.is_none(),
            other => *other == Deserializer::Bytes,
        })
    }

    /// Deserializes the key and value of the first record, and of as many further records as take
    /// little time and memory. The caller passes the remaining records again.
    pub async fn decode_some<'r>(
        &self,
        records: impl Iterator<Item = [Option<&'r [u8]>; 2]>,
    ) -> Vec<[Outcome; 2]> {
        let mut batch = Batch::default();
        'records: for (record, parts) in records.take(RECORDS_MAX).enumerate() {
            let mut outcomes = [None, None];
            for (part, bytes) in parts.into_iter().enumerate() {
                let Some(bytes) = bytes else { continue };
                let (Deserializer::Auto, Some(registry), Some((schema_id, payload))) =
                    (self.deserializers[part], self.registry, split_schema_id(bytes))
                else {
                    outcomes[part] = self.deserializers[part].number(bytes);
                    continue;
                };
                let schema = match registry.cached(&self.subjects[part], schema_id) {
                    Some(schema) => schema,
                    None if record == 0 => registry.fetch(&self.subjects[part], schema_id).await,
                    None => break 'records,
                };
                match schema.and_then(|schema| within_limits(schema, payload)) {
                    Ok(schema) => {
                        batch.pending.push(Pending { record, part, schema_id, schema, payload })
                    }
                    Err(why) => outcomes[part] = Some(Err(failure(schema_id, &why))),
                }
            }
            batch.outcomes.push(outcomes);
        }
        if let Some(registry) = self.registry {
            batch.truncate(batch.outcomes.len());
            batch.complete(&registry.pool).await;
        }
        batch.outcomes
    }
}

impl Batch<'_> {
    /// Decodes what is pending. The batch ends with the last record that the first request reaches.
    async fn complete(&mut self, pool: &Pool) {
        let mut is_first = true;
        while !self.pending.is_empty() {
            let (start, results) = match pool.decode(&self.pending).await {
                Ok(results) => (0, results),
                Err(Aborted { job, why }) => (job, vec![Err(why)]),
            };
            let mut reached = 0;
            for (job, result) in self.pending.drain(start..start + results.len()).zip(results) {
                let (format, schema_id) = (job.schema.format, Some(job.schema_id));
                self.outcomes[job.record][job.part] = Some(match result {
                    Ok(Document { json, branches }) => {
                        Ok(Decoded { format, schema_id, json, branches })
                    }
                    Err(why) => Err(failure(job.schema_id, &why)),
                });
                reached = job.record + 1;
            }
            if std::mem::take(&mut is_first) && !self.pending.is_empty() {
                self.truncate(reached);
            }
        }
    }

    fn truncate(&mut self, records: usize) {
        self.outcomes.truncate(records);
        self.pending.retain(|job| job.record < records);
    }
}

fn within_limits(schema: Rc<Definition>, payload: &[u8]) -> Result<Rc<Definition>, String> {
    if payload.len() > INPUT_BYTES_MAX {
        return Err(format!("the data exceeds {} MiB", INPUT_BYTES_MAX >> 20));
    }
    schema.exceeded.get().cloned().map_or(Ok(schema), Err)
}

fn failure(schema_id: u32, why: &str) -> String {
    format!("schema {schema_id}: {:.400}", why.replace('\n', " "))
}
