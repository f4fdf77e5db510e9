//! Metadata transactions (KIP-868), whose records take effect together at the end marker or not at
//! all.

use wire::metadata_records::MetadataRecord;

/// The buffered records of the open metadata transaction, if there is one.
#[derive(Clone, Debug, Default)]
pub struct Begun(Option<Vec<MetadataRecord>>);

impl Begun {
    /// Whether a transaction has begun, and not ended.
    #[must_use]
    pub fn is_open(&self) -> bool {
        self.0.is_some()
    }

    /// The records that count now that the next one of the log came.
    ///
    /// # Errors
    /// Begin and end do not fit: the log, or this program, is wrong.
    pub fn pass(&mut self, record: MetadataRecord) -> Result<Vec<MetadataRecord>, String> {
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
