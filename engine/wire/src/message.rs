//! The `Message` trait, and the `message!` macro that generates a struct with its encoder and
//! decoder from one declaration.

use crate::primitives::{Field, Reader, Version, with_bounded_memory};
use crate::{ApiKey, WireError};
use model::varint::put_unsigned;

/// Collects the tagged fields of a struct while it is encoded (KIP-482).
#[derive(Default)]
pub(crate) struct TaggedFields {
    count: u64,
    bytes: Vec<u8>,
}

impl TaggedFields {
    /// Adds a field. Tags must be added in ascending order.
    pub(crate) fn put(&mut self, tag: u64, write: impl FnOnce(&mut Vec<u8>)) {
        let mut field = Vec::new();
        write(&mut field);
        put_unsigned(&mut self.bytes, tag);
        put_unsigned(&mut self.bytes, field.len() as u64);
        self.bytes.extend_from_slice(&field);
        self.count += 1;
    }

    /// Appends the collected fields to `out` if the encoding is flexible.
    #[inline]
    pub(crate) fn finish(&self, out: &mut Vec<u8>, flexible: bool) {
        if flexible && self.count == 0 {
            out.push(0);
        } else if flexible {
            put_unsigned(out, self.count);
            out.extend_from_slice(&self.bytes);
        }
    }
}

/// A whole request or response body.
pub trait Message: Field {
    /// The API that the message belongs to.
    const KEY: ApiKey;

    /// Appends the body in this version.
    fn encode(&self, out: &mut Vec<u8>, version: i16) {
        self.write(out, Version { number: version, flexible: Self::KEY.is_flexible(version) });
    }

    /// Decodes the body in this version.
    ///
    /// # Errors
    /// The body is malformed.
    fn decode(reader: &mut Reader<'_>, version: i16) -> Result<Self, WireError> {
        Self::read(reader, Version { number: version, flexible: Self::KEY.is_flexible(version) })
    }

    /// Like `decode`, for an untrusted peer. It allocates at most four times the encoded size plus
    /// a fixed allowance.
    ///
    /// # Errors
    /// The body is malformed, or it would exceed that bound (`Memory`).
    fn decode_untrusted(reader: &mut Reader<'_>, version: i16) -> Result<Self, WireError> {
        with_bounded_memory(reader, |reader| Self::decode(reader, version))
    }
}

/// Declares a wire struct. `field: Type = default, versions in 3` declares tagged field 3, which is
/// written only if it differs from its default. Tagged fields must be declared in ascending tag
/// order.
macro_rules! message {
    (@errors error_code, $value:expr, $visit:ident) => { $visit($value) };
    (@errors acknowledge_error_code, $value:expr, $visit:ident) => { $visit($value) };
    (@errors $field:ident, $value:expr, $visit:ident) => { $value.visit_error_codes($visit) };
    (@plain { $($code:tt)* }) => { $($code)* };
    (@plain { $($code:tt)* } $tag:literal) => {};
    (@read $type:ty, $default:expr, $versions:pat, $reader:ident, $version:ident) => {
        if matches!($version.number, $versions) { <$type>::read($reader, $version)? } else { $default }
    };
    (@read $type:ty, $default:expr, $versions:pat, $reader:ident, $version:ident, $tag:literal) => { $default };
    ($(#[$doc:meta])* $name:ident $(of $key:ident)? {
        $($field:ident : $type:ty = $default:expr, $versions:pat $(in $tag:literal)?,)*
    }) => {
        $(#[$doc])*
        #[allow(missing_docs)]
        #[derive(Clone, Debug, PartialEq, Eq)]
        pub struct $name { $(pub $field: $type,)* }

        impl Default for $name {
            fn default() -> Self {
                Self { $($field: $default,)* }
            }
        }

        impl Field for $name {
            fn write(&self, out: &mut Vec<u8>, version: Version) {
                $(message!(@plain {
                    if matches!(version.number, $versions) { self.$field.write(out, version); }
                } $($tag)?);)*
                #[allow(unused_mut)]
                let mut tagged = TaggedFields::default();
                $($(if matches!(version.number, $versions) && self.$field != $default {
                    tagged.put($tag, |out| self.$field.write(out, version));
                })?)*
                tagged.finish(out, version.flexible);
            }

            fn read(reader: &mut Reader<'_>, version: Version) -> Result<Self, WireError> {
                #[allow(unused_mut)]
                let mut message = Self {
                    $($field: message!(@read $type, $default, $versions, reader, version $(, $tag)?),)*
                };
                reader.tags(version.flexible, |_tag, _reader| {
                    $($(if _tag == $tag && matches!(version.number, $versions) {
                        message.$field = <$type>::read(_reader, version)?;
                    })?)*
                    Ok(())
                })?;
                Ok(message)
            }

            fn visit_error_codes(&self, _visit: &mut impl FnMut(i16)) {
                $(message!(@errors $field, self.$field, _visit);)*
            }

            #[cfg(test)]
            #[allow(unused_variables)]
            fn sample(random: &mut dyn FnMut() -> u64, version: Version) -> Self {
                Self {
                    $($field: if matches!(version.number, $versions) {
                        <$type>::sample(random, version)
                    } else {
                        $default
                    },)*
                }
            }
        }

        $(impl Message for $name { const KEY: ApiKey = ApiKey::$key; })?
    };
}

/// Implements `Field` for a nullable struct, which is preceded by a presence byte.
macro_rules! nullable {
    ($name:ident) => {
        impl Field for Option<$name> {
            fn write(&self, out: &mut Vec<u8>, version: Version) {
                match self {
                    Some(value) => {
                        out.push(1);
                        value.write(out, version);
                    }
                    None => out.push(0xff),
                }
            }

            fn read(reader: &mut Reader<'_>, version: Version) -> Result<Self, WireError> {
                if reader.i8()? < 0 {
                    return Ok(None);
                }
                $name::read(reader, version).map(Some)
            }

            #[cfg(test)]
            fn sample(random: &mut dyn FnMut() -> u64, version: Version) -> Self {
                (random() & 1 == 1).then(|| $name::sample(random, version))
            }
        }
    };
}
