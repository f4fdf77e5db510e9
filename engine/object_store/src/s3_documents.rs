//! The XML documents of listings and bulk deletes.

use crate::object::Listed;
use aws::xml::Document;

/// One page of a listing, with whole keys.
#[derive(Default)]
pub(crate) struct Page {
    pub(crate) objects: Vec<Listed>,
    /// The common prefixes, each with its final slash.
    pub(crate) directories: Vec<String>,
    /// The continuation token, unless this is the last page.
    pub(crate) next: Option<String>,
}

impl Page {
    /// Returns `None` unless the document states that the listing ends or where it continues.
    pub(crate) fn parse(document: &Document) -> Option<Self> {
        let (mut page, mut key, mut size, mut is_truncated) = (Self::default(), None, None, None);
        for (path, text) in document.elements() {
            match path.strip_prefix("ListBucketResult/") {
                Some("Contents/Key") => key = Some(text.to_owned()),
                Some("Contents/Size") => size = text.trim().parse().ok(),
                Some("Contents") => {
                    page.objects.push(Listed { key: key.take()?, bytes: size.take()? })
                }
                Some("CommonPrefixes/Prefix") => page.directories.push(text.to_owned()),
                Some("IsTruncated") => is_truncated = text.trim().parse::<bool>().ok(),
                Some("NextContinuationToken") if !text.is_empty() => {
                    page.next = Some(text.to_owned())
                }
                _ => {}
            }
        }
        page.next = if is_truncated? { Some(page.next.take()?) } else { None };
        Some(page)
    }
}

/// The body of a bulk delete. Valid keys need no escaping.
pub(crate) fn delete_request(prefix: &str, keys: &[String]) -> String {
    let mut xml =
        "<Delete xmlns=\"http://s3.amazonaws.com/doc/2006-03-01/\"><Quiet>true</Quiet>".to_owned();
    for key in keys {
        xml.extend(["<Object><Key>", prefix, key, "</Key></Object>"]);
    }
    xml + "</Delete>"
}

/// The key, the error code and the message of the first object that a bulk delete has left in place.
pub(crate) fn first_undeleted(document: &Document) -> Option<[&str; 3]> {
    let [mut key, mut code, mut message] = [""; 3];
    for (path, text) in document.elements() {
        match path {
            "DeleteResult/Error/Key" => key = text,
            "DeleteResult/Error/Code" => code = text,
            "DeleteResult/Error/Message" => message = text,
            "DeleteResult/Error" if code == "NoSuchKey" => [key, code, message] = [""; 3],
            "DeleteResult/Error" => return Some([key, code, message]),
            _ => {}
        }
    }
    None
}
