//! Reads a small XML document into a flat list of elements.

use quick_xml::Reader;
use quick_xml::escape::resolve_predefined_entity;
use quick_xml::events::Event;

/// Bounds the nesting, and with it the memory that a hostile document can claim.
const PATH_BYTES_MAX: usize = 256;

/// The path and text of every element, in the order in which the elements end.
pub struct Document(Vec<(String, String)>);

impl Document {
    /// Returns `None` unless the bytes hold a complete root element.
    pub fn parse(bytes: &[u8]) -> Option<Self> {
        let mut reader = Reader::from_str(std::str::from_utf8(bytes).ok()?);
        reader.config_mut().expand_empty_elements = true;
        let (mut elements, mut path, mut text) = (Vec::new(), String::new(), String::new());
        loop {
            match reader.read_event().ok()? {
                Event::Start(start) => {
                    if !path.is_empty() {
                        path.push('/');
                    }
                    path.push_str(start.local_name().into_inner());
                    text.clear();
                    if path.len() > PATH_BYTES_MAX {
                        return None;
                    }
                }
                Event::End(_) => {
                    elements.push((path.clone(), std::mem::take(&mut text)));
                    let Some(parent) = path.rfind('/') else { return Some(Self(elements)) };
                    path.truncate(parent);
                }
                Event::Text(part) => text.push_str(&part),
                Event::CData(part) => text.push_str(&part),
                Event::GeneralRef(entity) => match entity.resolve_char_ref().ok()? {
                    Some(character) => text.push(character),
                    None => text.push_str(resolve_predefined_entity(&entity)?),
                },
                Event::Eof => return None,
                _ => {}
            }
        }
    }

    /// The name of the root element.
    pub fn root(&self) -> &str {
        self.0.last().map_or("", |(path, _)| path)
    }

    /// The path and the text of each element.
    pub fn elements(&self) -> impl Iterator<Item = (&str, &str)> {
        self.0.iter().map(|(path, text)| (path.as_str(), text.as_str()))
    }

    /// The texts of the elements at a path such as `Delete/Object/Key`.
    pub fn all<'a>(&'a self, wanted: &'a str) -> impl Iterator<Item = &'a str> {
        self.elements().filter(move |(path, _)| *path == wanted).map(|(_, text)| text)
    }

    /// The text of the first element with this name, at any depth.
    pub fn named(&self, name: &str) -> Option<&str> {
        let mut elements = self.elements();
        elements.find(|(path, _)| path.rsplit('/').next() == Some(name)).map(|(_, text)| text)
    }
}
