//! Tests of each format with valid and with hostile schemas and data.

use crate::schema::Schema;
use crate::source::Source;
use crate::{Deserializer, guess_integer, split_schema_id};

fn decode(kind: &str, text: &str, payload: &[u8]) -> Result<String, String> {
    Schema::parse(kind, text, &[])?.decode(payload).map(|document| document.json)
}

fn source(name: &str, text: &str) -> Source {
    Source { name: name.to_owned(), text: text.to_owned() }
}

#[track_caller]
fn assert_fails<T>(result: Result<T, String>, cause: &str) {
    let why = result.map(drop).unwrap_err();
    assert!(why.contains(cause), "{why:.500}");
}

fn varint(mut number: usize) -> Vec<u8> {
    let mut bytes = Vec::new();
    while number >= 0x80 {
        bytes.push(number as u8 | 0x80);
        number >>= 7;
    }
    [bytes, vec![number as u8]].concat()
}

fn field(number: u8, bytes: &[u8]) -> Vec<u8> {
    [&[number << 3 | 2], &*varint(bytes.len()), bytes].concat()
}

#[test]
fn numbers_are_big_endian_and_a_wrong_size_is_a_failure() {
    let json = |one: Deserializer, bytes: &[u8]| one.number(bytes).unwrap().map(|it| it.json);
    assert_eq!(json(Deserializer::Long, &i64::MIN.to_be_bytes()).unwrap(), "-9223372036854775808");
    assert_eq!(json(Deserializer::Short, &[1, 2]).unwrap(), "258");
    assert_eq!(json(Deserializer::Float, &0.1_f32.to_be_bytes()).unwrap(), "0.1");
    assert_eq!(json(Deserializer::Double, &f64::NAN.to_be_bytes()).unwrap(), r#""NaN""#);
    assert_fails(json(Deserializer::Int, b"abc"), "3 bytes");
    assert_eq!(guess_integer(&(-7_i32).to_be_bytes()).unwrap().json, "-7");
    assert_eq!((guess_integer(b"order-12"), split_schema_id(&42_i64.to_be_bytes())), (None, None));
    assert!(Deserializer::ALL.iter().all(|one| Deserializer::from_name(one.name()) == Some(*one)));
}

#[test]
fn avro_keeps_field_order_unwraps_unions_and_scales_decimals_across_references() {
    let money = r#"{"type":"record","name":"Money","namespace":"a","fields":[{"name":"amount",
        "type":{"type":"bytes","logicalType":"decimal","precision":9,"scale":2}}]}"#;
    let order = r#"{"type":"record","name":"Order","namespace":"a","fields":[
        {"name":"z","type":["string","null"],"default":null},
        {"name":"id","type":{"type":"string","logicalType":"uuid"}},
        {"name":"total","type":"Money"},
        {"name":"tags","type":{"type":"map","values":"bytes"}}]}"#;
    let schema = Schema::parse("AVRO", order, &[source("a.Money", money)]).unwrap();
    let payload = b"\x00\x04\n \x02x\x04\xfb\x2e\x02\x02k\x02\xff\x00";
    let expected = r#"{"z":"\n ","id":"x","total":{"amount":-12.34},"tags":{"k":"/w=="}}"#;
    assert_eq!(schema.decode(payload).unwrap().json, expected);
    assert_fails(schema.decode(&payload[..5]), "not valid Avro");
    assert_fails(schema.decode(&[payload, &b"x"[..]].concat()), "1 bytes follow");
}

#[test]
fn protobuf_selects_the_message_by_its_indexes_and_ignores_custom_options() {
    let text = r#"syntax = "proto3"; import "common.proto"; import "confluent/meta.proto";
        import "google/protobuf/timestamp.proto"; import "google/type/date.proto";
        message First { int64 order_id = 1 [(confluent.field_meta) = {doc: "x"}]; bool paid = 2; }
        message Second { message Inner { Name name = 1; google.protobuf.Timestamp at = 2; google.type.Date day = 3; } }"#;
    let common = source("common.proto", "syntax = 'proto3'; message Name { string text = 1; }");
    let schema = Schema::parse("PROTOBUF", text, &[common]).unwrap();
    assert_eq!(schema.decode(b"\x00\x08\x07").unwrap().json, r#"{"order_id":7,"paid":false}"#);
    let inner = [&b"\x04\x02\x00"[..], &field(1, &field(1, b"a")), &field(2, b"\x08\x01")].concat();
    let expected = r#"{"name":{"text":"a"},"at":"1970-01-01T00:00:01Z"}"#;
    assert_eq!(schema.decode(&inner).unwrap().json, expected);
    assert_fails(schema.decode(b"\x02\x08"), "no message");
    assert_fails(schema.decode(b"\x00\x08"), "not valid Protobuf");
}

#[test]
fn avro_accepts_the_names_and_repeated_definitions_that_registries_accept() {
    let holder = |name: &str| {
        let customer =
            r#"{"type":"error","name":"Customer","fields":[{"name":"größe","type":"int"}]}"#;
        format!(
            r#"{{"type":"record","name":"db-1.{name}","fields":[{{"name":"c","type":{customer}}}]}}"#
        )
    };
    let references = [source("a", &holder("A")), source("b", &holder("B"))];
    let schema = Schema::parse("AVRO", r#"["db-1.A","db-1.B"]"#, &references).unwrap();
    assert_eq!(schema.decode(b"\x02\x0e").unwrap().json, r#"{"c":{"größe":7}}"#);
}

#[test]
fn protobuf_shows_a_foreign_any_and_finds_a_message_beside_a_map_by_either_count() {
    let text = "syntax = 'proto3'; import 'google/protobuf/any.proto';
        message M { map<string, string> m = 1; message In { google.protobuf.Any any = 1; } }";
    let inner = field(1, &[field(1, b"a/other.Event"), field(2, b"\xff")].concat());
    for indexes in [[4, 0, 0], [4, 0, 2]] {
        let json = decode("PROTOBUF", text, &[&indexes, &*inner].concat());
        assert_eq!(json.unwrap(), r#"{"any":{"type_url":"a/other.Event","value":"/w=="}}"#);
    }
}

#[test]
fn json_goes_on_one_line_with_its_numbers_unchanged() {
    let json = decode("JSON", "{}", b"{\n \"b\": 1.10, \"a \\\" \": [99999999999999999999]}");
    assert_eq!(json.unwrap(), r#"{"b":1.10,"a \" ":[99999999999999999999]}"#);
    assert_fails(decode("JSON", "{}", b"{"), "not JSON");
}

#[test]
fn schema_nested_a_thousand_deep_is_a_failure() {
    let nested = |open: &str, core: &str| open.repeat(1000) + core + &"}".repeat(1000);
    assert_fails(
        decode("AVRO", &nested(r#"{"type":"array","items":"#, r#""int""#), b"\0"),
        "nested",
    );
    assert_fails(decode("JSON", &nested(r#"{"items":"#, "{}"), b"1"), "nested");
    assert_fails(decode("PROTOBUF", &nested("message A {", ""), b"\0"), "nest");
    let groups = format!("message A {{ {} }}", nested("optional group G = 1 {", ""));
    assert_fails(decode("PROTOBUF", &groups, b"\0"), "nest");
    let option = format!("message A {{ option (o) = {}; }}", nested("{ a ", ""));
    assert_eq!(decode("PROTOBUF", &option, b"\0").unwrap(), "{}");
}

#[test]
#[expect(clippy::disallowed_methods, reason = "the test needs a stack of a given size")]
fn data_that_recurses_or_expands_without_bound_is_a_failure() {
    // A test's thread has 2 MiB. This is still less than the 8 MiB of a main thread.
    let thread = std::thread::Builder::new().stack_size(6 << 20).spawn(decode_unbounded_data);
    thread.unwrap().join().unwrap();
}

fn decode_unbounded_data() {
    let list = r#"{"type":"record","name":"L","fields":[{"name":"n","type":["null","L"]}]}"#;
    assert_fails(decode("AVRO", list, &[2; 100_000]), "nested more than 64");
    let nulls = r#"{"type":"array","items":"null"}"#;
    assert_fails(decode("AVRO", nulls, &varint(1 << 40)), "more than 64 MiB");
    assert_fails(
        decode("JSON", "{}", ("[".repeat(100_000) + &"]".repeat(100_000)).as_bytes()),
        "nested",
    );

    let name = "n".repeat(10_000);
    let text = format!(
        "syntax = 'proto3'; import 'google/protobuf/any.proto';
         message M {{ repeated M m = 1; google.protobuf.Any any = 2; bool {name} = 3; }}"
    );
    let decode = |message: &[u8]| decode("PROTOBUF", &text, &[&[0], message].concat());
    assert_fails(decode(&(0..1000).fold(Vec::new(), |inner, _| field(1, &inner))), "recursion");
    assert_fails(decode(&field(1, b"").repeat(2000)), "exceeds 16 MiB");
    assert_fails(decode(&[9 << 3 | 3; 100_000]), "recursion");
    let wrap = |inner: Vec<u8>, _| field(2, &[field(1, b"a/M"), field(2, &inner)].concat());
    assert_fails(decode(&(0..1000).fold(Vec::new(), wrap)), "nested");
}

#[test]
fn avro_reads_top_level_bytes_without_a_length_whatever_their_logical_type() {
    let decimal = r#""logicalType":"decimal","precision":4,"scale":2"#;
    let bytes = format!(r#"{{"type":"bytes",{decimal}}}"#);
    let fixed = format!(r#"{{"type":"fixed","name":"F","size":2,{decimal}}}"#);
    for (schema, payload, json) in [
        (&*bytes, &b"\x02\x05"[..], "5.17"),
        (&bytes, b"\xfb\x2e", "-12.34"),
        (&bytes, b"\0", "0.00"),
        (&fixed, b"\x02\x05", "5.17"),
        (&format!("[{bytes}]"), b"\0\x02\x05", "0.05"),
        (r#"{"type":"bytes","logicalType":"big-decimal"}"#, b"\x02\x05", r#""AgU=""#),
    ] {
        assert_eq!(decode("AVRO", schema, payload).unwrap(), json, "{schema}");
    }
    assert_fails(decode("AVRO", &bytes, &[1; 257]), "exceeds 256 bytes");
}

#[test]
fn protobuf_knows_every_built_in_type_without_a_reference() {
    let google = "CalendarPeriod Color Date DateTime DayOfWeek Decimal Expr Fraction Interval LatLng \
        LocalizedText Money Month PhoneNumber PostalAddress Quaternion TimeOfDay TimeZone";
    let google = google.split(' ').map(|name| format!("google.type.{name}"));
    let confluent =
        ["Meta", "type.Decimal", "type.Variant"].map(|name| format!("confluent.{name}"));
    let field = |(name, number)| format!("optional {name} f{number} = {number};");
    let fields: String = google.chain(confluent).zip(1..).map(field).collect();
    let imports =
        crate::protobuf_built_in::FILES.map(|(path, _)| format!("import '{path}.proto';"));
    let text = format!("syntax = 'proto3'; {} message M {{ {fields} }}", imports.concat());
    let json = decode("PROTOBUF", &text, b"\0\x28\x02\x52\0").unwrap();
    assert_eq!(json, r#"{"f5":"TUESDAY","f10":{"latitude":0.0,"longitude":0.0}}"#);
}

#[test]
fn protobuf_ignores_reserved_statements_but_not_other_uses_of_the_word() {
    let text = r#"syntax = "proto3"; // It's reserved 1
        message M { reserved /* ; */ 30 to 40, "old;"; /* reserved 2 */ E reserved = 1;
            string s = 2 [json_name = "\" reserved 3"]; }
        enum E { reserved "é", -1; reserved -5, "B"; A = 0; }"#;
    assert_eq!(decode("PROTOBUF", text, b"\0").unwrap(), r#"{"reserved":"A","s":""}"#);
}

#[test]
fn avro_names_the_branch_of_a_union_only_if_its_value_is_ambiguous() {
    let text = r#"{"type":"record","name":"a.Event","fields":[
        {"name":"first","type":["null",{"type":"record","name":"In","fields":[]}]},
        {"name":"all","type":{"type":"array","items":
            ["null","In",{"type":"record","name":"Out","fields":[]}]}},
        {"name":"tags","type":{"type":"map","values":["string","bytes","long"]}}]}"#;
    let schema = Schema::parse("AVRO", text, &[]).unwrap();
    let event = schema.decode(b"\x02\x06\x04\0\x02\0\x04\x04/~\x02\0\x02n\x04\x02\0").unwrap();
    assert_eq!(event.json, r#"{"first":{},"all":[{},null,{}],"tags":{"/~":"","n":1}}"#);
    let expected = r#"{"/all/0":"a.Out","/all/2":"a.In","/tags/~1~0":"bytes"}"#;
    assert_eq!(event.branches.unwrap(), expected);
    assert_eq!(schema.decode(b"\x02\0\0").unwrap().branches, None);

    let schema = Schema::parse("AVRO", &text.replace("Out", &"O".repeat(20_000)), &[]).unwrap();
    let many = schema.decode(&[&[0, 120][..], &[4; 60], &[0, 0]].concat()).unwrap();
    assert!(many.branches.unwrap().ends_with(r#""truncated":"the branches exceed 1 MiB"}"#));
}

#[test]
fn json_limit_counts_the_escapes_of_unprintable_characters() {
    let text = format!("\"{}\"", "\x7f".repeat(3 << 20));
    assert_fails(decode("JSON", "{}", text.as_bytes()), "exceeds 16 MiB");
}
