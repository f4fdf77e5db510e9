//! Metadata transactions (KIP-868), whose records take effect together at the end marker or not at
//! all.

use wire::metadata_records::MetadataRecord;

/// The buffered records of the open metadata transaction, if there is one.
#[derive(Clone, Debug, Default)]
pub struct TransactionBuffer(Option<Vec<MetadataRecord>>);

impl TransactionBuffer {
    /// Whether a transaction is open.
    #[must_use]
    pub fn is_open(&self) -> bool {
        self.0.is_some()
    }

    /// Accepts the next record of the log, and returns the records that take effect now.
    ///
    /// # Errors
    /// The transaction markers are unbalanced, because of a faulty log or a bug.
    pub fn push(&mut self, record: MetadataRecord) -> Result<Vec<MetadataRecord>, String> {
        match record {
            MetadataRecord::BeginTransactionRecord(_) if self.0.is_some() => {
                Err("a metadata transaction begins inside another".to_owned())
            }
            MetadataRecord::BeginTransactionRecord(_) => {
                self.0 = Some(Vec::new());
                Ok(Vec::new())
            }
            MetadataRecord::EndTransactionRecord(_) => self
                .0
                .take()
                .ok_or("the metadata log ends a transaction that never began".to_owned()),
            MetadataRecord::AbortTransactionRecord(_) => {
                let begun = self.0.take();
                begun.ok_or("the metadata log aborts a transaction that never began")?;
                Ok(Vec::new())
            }
            record => match &mut self.0 {
                Some(begun) => {
                    begun.push(record);
                    Ok(Vec::new())
                }
                None => Ok(vec![record]),
            },
        }
    }
}
