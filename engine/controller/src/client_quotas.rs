//! Decides AlterClientQuotas (KIP-546).
//!
//! The changes to one entity are stored together or not at all, independently of other entities.

use crate::controller::Controller;
use crate::topics::repeated;
use metadata::alterations::first_repeated;
use metadata::changes::Refusal;
use metadata::quotas::{CLIENT_ID, IP, QuotaKind, USER};
use model::ErrorCode;
use std::collections::BTreeSet;
use std::net::IpAddr;
use wire::messages::{
    AlterClientQuotasRequest, AlterClientQuotasResponse, AlteredQuota, QuotaAlteration,
    QuotaEntity, QuotaOp,
};
use wire::metadata_records::{ClientQuotaRecord, MetadataRecord};

const ENTITY_TYPES: [&str; 3] = [USER, CLIENT_ID, IP];
/// The records of a request form one batch of the metadata log, and each repeats its entity's
/// names.
const BATCH_BYTES_MAX: usize = 4 * 1024 * 1024;
/// An upper bound on the size of a record without those names.
const RECORD_OVERHEAD_BYTES: usize = 100;
/// Like Kafka, the controller treats a smaller fraction as a rounding error of the client.
const FRACTION_MAX: f64 = 1e-6;
/// An error message quotes at most this much of a client's text.
const QUOTED_CHARS_MAX: usize = 100;

impl Controller {
    /// Sets and removes quotas. The response has one entry for each distinct entity.
    pub async fn alter_client_quotas(
        &mut self,
        request: &AlterClientQuotasRequest,
        rest: &mut impl AsyncFnMut(),
    ) -> AlterClientQuotasResponse {
        let duplicates = repeated(request.entries.iter().map(sorted_entity), rest).await;
        let (mut seen, mut entries, mut batch_bytes) = (BTreeSet::new(), Vec::new(), 0);
        for entry in request.entries.iter().filter(|entry| seen.insert(sorted_entity(entry))) {
            rest().await;
            let records = match duplicates.contains(&sorted_entity(entry)) {
                true => invalid("the request names this entity twice".to_owned()),
                false => self.quota_records(entry, &mut batch_bytes),
            };
            let mut result = AlteredQuota { entity: entry.entity.clone(), ..Default::default() };
            match records {
                Ok(_) if request.validate_only => {}
                Ok(records) => self.write(records),
                Err((error, why)) => {
                    (result.error_code, result.error_message) = (error.code(), Some(why));
                }
            }
            entries.push(result);
        }
        AlterClientQuotasResponse { entries, ..Default::default() }
    }

    /// Validates an entry, and returns the records of those operations that change a value.
    fn quota_records(
        &self,
        entry: &QuotaAlteration,
        batch_bytes: &mut usize,
    ) -> Result<Vec<MetadataRecord>, Refusal> {
        let QuotaAlteration { entity, ops } = entry;
        check_entity(entity)?;
        if let Some(key) = first_repeated(ops.iter().map(|op| &op.key)) {
            return invalid(format!("the request names the quota {} twice", quoted(key)));
        }
        let stored = |op: &QuotaOp| self.state.secured.quotas.value(entity, &op.key);
        let address = entity.iter().find(|part| part.entity_type == IP);
        // Kafka's controllers accept host names, and an operator must be able to remove those.
        let only_removes =
            !ops.is_empty() && ops.iter().all(|op| op.remove && stored(op).is_some());
        if let Some(name) = address.and_then(|part| part.entity_name.as_ref())
            && name.parse::<IpAddr>().is_err()
            && !only_removes
        {
            let name = quoted(name);
            return invalid(format!("{name} is not an IP address; host names are not resolved"));
        }
        let mut records = Vec::new();
        for op in ops {
            let value = f64::from_bits(op.value_bits as u64);
            if !op.remove {
                check_value(&op.key, value, address.is_some())?;
            }
            if stored(op) != (!op.remove).then_some(value) {
                records.push(MetadataRecord::ClientQuotaRecord(ClientQuotaRecord {
                    entity: entity.clone(),
                    key: op.key.clone(),
                    value_bits: if op.remove { 0 } else { op.value_bits },
                    remove: op.remove,
                }));
            }
        }
        let names = entity.iter().flat_map(|part| &part.entity_name);
        let bytes = records.len() * (RECORD_OVERHEAD_BYTES + names.map(String::len).sum::<usize>());
        if *batch_bytes + bytes > BATCH_BYTES_MAX {
            let why = "the request changes too many quotas; send this entity in another request";
            return Err((ErrorCode::PolicyViolation, why.to_owned()));
        }
        *batch_bytes += bytes;
        Ok(records)
    }
}

fn invalid<T>(why: String) -> Result<T, Refusal> {
    Err((ErrorCode::InvalidRequest, why))
}

fn quoted(text: &str) -> String {
    format!("{:?}", text.chars().take(QUOTED_CHARS_MAX).collect::<String>())
}

/// The order of an entity's parts has no meaning.
fn sorted_entity(entry: &QuotaAlteration) -> Vec<(&str, Option<&str>)> {
    let parts = entry.entity.iter();
    let mut parts: Vec<_> =
        parts.map(|part| (part.entity_type.as_str(), part.entity_name.as_deref())).collect();
    parts.sort_unstable();
    parts
}

fn check_entity(entity: &[QuotaEntity]) -> Result<(), Refusal> {
    if entity.is_empty() {
        return invalid("the entity is empty; specify a user, a client-id or an ip".to_owned());
    }
    for QuotaEntity { entity_type, entity_name } in entity {
        if !ENTITY_TYPES.contains(&entity_type.as_str()) {
            let unknown = quoted(entity_type);
            return invalid(format!("{unknown} is not an entity type; use user, client-id or ip"));
        }
        if entity_name.as_deref() == Some("") {
            return invalid(format!("the {entity_type} is empty; specify a name or the default"));
        }
    }
    if let Some(entity_type) = first_repeated(entity.iter().map(|part| &part.entity_type)) {
        return invalid(format!("the entity has the type {entity_type} twice"));
    }
    if entity.len() > 1 && entity.iter().any(|part| part.entity_type == IP) {
        return invalid("the entity type ip cannot be combined with user or client-id".to_owned());
    }
    Ok(())
}

fn check_value(key: &str, value: f64, is_address: bool) -> Result<(), Refusal> {
    let applies = |kind: &QuotaKind| matches!(kind, QuotaKind::ConnectionRate) == is_address;
    let Some(kind) = QuotaKind::named(key).filter(applies) else {
        let valid: Vec<_> =
            QuotaKind::ALL.into_iter().filter(applies).map(|one| one.name()).collect();
        let entity = if is_address { "an ip" } else { "a user or client-id" };
        let (key, valid) = (quoted(key), valid.join(", "));
        return invalid(format!("{key} is not a quota of {entity}; use {valid}"));
    };
    if !value.is_finite() || value <= 0.0 {
        return invalid(format!("{key} must be a finite number greater than 0, not {value:?}"));
    }
    let whole_max = match kind {
        QuotaKind::Produce | QuotaKind::Fetch => i64::MAX,
        QuotaKind::ConnectionRate => i64::from(i32::MAX),
        QuotaKind::Request | QuotaKind::ControllerMutation => return Ok(()),
    };
    if value < 1.0 || value > whole_max as f64 || value.fract() > FRACTION_MAX {
        return invalid(format!(
            "{key} must be a whole number from 1 to {whole_max}, not {value:?}"
        ));
    }
    Ok(())
}
