//! A short notation for fixed requests, in which every field that is not named has its default.

use model::{LeaderEpoch, TopicId};
use wire::messages::Topology;

/// Converts a literal into the type of a field.
pub(crate) trait Literal<T> {
    fn convert(self) -> T;
}

macro_rules! literals {
    ($($from:ty => $($to:ty),*;)*) => {$($(
        impl Literal<$to> for $from {
            fn convert(self) -> $to { self.try_into().unwrap() }
        }
        impl Literal<Option<$to>> for $from {
            fn convert(self) -> Option<$to> { Some(self.convert()) }
        }
    )*)*};
}
literals! {
    i32 => i8, i16, u8, u16, i32, i64;
    &str => String;
    bool => bool;
    Vec<u8> => Vec<u8>;
    TopicId => TopicId;
    model::DirectoryId => model::DirectoryId;
    LeaderEpoch => LeaderEpoch;
    Topology => Topology;
}

/// A list field, which may be nullable.
pub(crate) trait List<T> {
    fn list(&mut self) -> &mut Vec<T>;
}

impl<T> List<T> for Vec<T> {
    fn list(&mut self) -> &mut Self {
        self
    }
}

impl<T> List<T> for Option<Vec<T>> {
    fn list(&mut self) -> &mut Vec<T> {
        self.get_or_insert_default()
    }
}

pub(crate) fn push_default<T: Default>(list: &mut Vec<T>) -> &mut T {
    list.push(T::default());
    list.last_mut().unwrap()
}

/// Sets fields from a notation like JSON. An expression needs parentheses.
macro_rules! fill {
    ($place:expr, { $($field:ident: $value:tt),* }) => { $(fill!($place.$field, $value);)* };
    ($place:expr, [$($value:tt),*]) => {
        let _list = $place.list();
        $(let _item = push_default(_list); fill!(*_item, $value);)*
    };
    ($place:expr, ($value:expr)) => { $place = $value.convert() };
    ($place:expr, $value:expr) => { $place = $value.convert() };
}

macro_rules! message {
    ($message:ty, $fields:tt) => {{
        #[allow(unused_mut)]
        let mut message = <$message>::default();
        fill!(message, $fields);
        message
    }};
}

/// Creates requests from lines of the form `VERSION Request Response {fields} hooks;`.
macro_rules! requests {
    ($g:ident; $($version:literal $request:ident $response:ident $fields:tt $($resolve:expr $(, $after:expr)?)?;)*) => {
        vec![$({
            $g.next_version = Some($version);
            let resolve: &[fn(&mut $request, &super::Side)] = &[$($resolve,)? |_, _| {}];
            let after: &[fn(&mut $response, &$request, &mut super::Side)] = &[$($($after,)?)? |_, _, _| {}];
            let is_read = ["Describe", "List", "Fetch"].iter().any(|verb| stringify!($request).contains(verb));
            let mutates = !is_read || <$request>::KEY == wire::ApiKey::ShareFetch;
            $g.request_with_hooks(message!($request, $fields), mutates, resolve[0], after[0])
        }),*]
    };
}
