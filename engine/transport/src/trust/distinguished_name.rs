//! Distinguished names: their attributes, and how they are compared.

use super::der::{OID, SEQUENCE, SET, Values};

pub(crate) const COMMON_NAME: &[u8] = &[0x55, 4, 3];
pub(super) const EMAIL_ADDRESS: &[u8] = b"\x2a\x86\x48\x86\xf7\x0d\x01\x09\x01";
const UTF8_STRING: u8 = 0x0c;
/// `UTF8String`, `PrintableString`, `TeletexString` and `IA5String`.
const BYTE_STRINGS: [u8; 4] = [UTF8_STRING, 0x13, 0x14, 0x16];
const BMP_STRING: u8 = 0x1e;

/// One attribute of a name, such as its CN.
#[derive(Clone, Debug)]
pub(crate) struct Attribute {
    pub(crate) id: Vec<u8>,
    /// The value with its tag and length.
    pub(crate) encoded: Vec<u8>,
}

impl Attribute {
    /// The value, if it is a string in UTF-8. A lossy conversion would merge different names.
    pub(crate) fn utf8(&self) -> Option<&str> {
        let value =
            Values(&self.encoded).any().filter(|value| BYTE_STRINGS.contains(&value.tag))?;
        str::from_utf8(value.content).ok()
    }

    /// The value, if it is a string in UTF-8 or UTF-16.
    fn text(&self) -> Option<String> {
        let Some(content) = Values(&self.encoded).take(BMP_STRING) else {
            return self.utf8().map(str::to_owned);
        };
        let (units, []) = content.as_chunks() else { return None };
        let characters = char::decode_utf16(units.iter().copied().map(u16::from_be_bytes));
        characters.collect::<Result<_, _>>().ok()
    }

    /// The attribute's identifier and its value in a normalized form for comparison. Strings
    /// compare without regard to their ASN.1 type, their case and repeated spaces. A name in
    /// another string type could otherwise evade a CA's name constraints and still map to the same
    /// principal.
    fn comparable(&self) -> (Vec<u8>, Vec<u8>) {
        let folded = self.text().map(|text| {
            let text = text.trim_matches(|letter| letter <= ' ');
            let words: Vec<_> = text.split(' ').filter(|word| !word.is_empty()).collect();
            [&[UTF8_STRING], words.join(" ").to_lowercase().as_bytes()].concat()
        });
        (self.id.clone(), folded.unwrap_or_else(|| self.encoded.clone()))
    }
}

/// A name, with its most general part first. Equality serves to link certificates and to apply
/// name constraints. A principal is derived from the attributes as they are encoded.
#[derive(Clone, Debug)]
pub(crate) struct DistinguishedName {
    /// The content of the name's sequence.
    pub(crate) content: Vec<u8>,
    pub(crate) parts: Vec<Vec<Attribute>>,
    comparable: Vec<Vec<(Vec<u8>, Vec<u8>)>>,
}

impl DistinguishedName {
    pub(crate) fn parse(content: &[u8]) -> Option<Self> {
        let attribute = |values: &mut Values<'_>| {
            let mut fields = Values(values.take(SEQUENCE)?);
            let (id, encoded) = (fields.take(OID)?.to_vec(), fields.any()?.encoded.to_vec());
            fields.end().map(|()| Attribute { id, encoded })
        };
        let parts = Values(content).all(|values| Values(values.take(SET)?).all(attribute))?;
        let comparable = |part: &Vec<Attribute>| {
            let mut all: Vec<_> = part.iter().map(Attribute::comparable).collect();
            all.sort();
            all
        };
        let comparable = parts.iter().map(comparable).collect();
        Some(Self { content: content.to_vec(), parts, comparable })
    }

    /// The texts of the attributes of one type, with the most specific last.
    pub(crate) fn texts(&self, id: &'static [u8]) -> impl Iterator<Item = String> {
        self.parts.iter().flatten().filter(move |one| one.id == id).filter_map(Attribute::text)
    }

    pub(super) fn is_within(&self, subtree: &Self) -> bool {
        self.comparable.starts_with(&subtree.comparable)
    }
}

impl PartialEq for DistinguishedName {
    fn eq(&self, other: &Self) -> bool {
        self.comparable == other.comparable
    }
}
