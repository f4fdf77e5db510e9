//! Applies the producer and consumer properties that change the result of `weir produce` and `weir
//! consume`. Each becomes its flag, or is refused.

use super::flags::{ConsumeFlags, ProduceFlags, acks_of};
use crate::client_properties::ClientProperties;
use model::Compression;

const INTERCEPTORS: &str = "interceptor.classes";
const NO_PLUGINS: &str = "this command cannot load plug-ins";

pub(super) const OF_PRODUCER: &[&str] = &[
    "acks",
    "request.required.acks",
    "compression.type",
    "compression.codec",
    "transactional.id",
    "partitioner",
    "partitioner.class",
    "partitioner.ignore.keys",
    "allow.auto.create.topics",
    INTERCEPTORS,
];

pub(super) const OF_CONSUMER: &[&str] = &[
    "isolation.level",
    "auto.offset.reset",
    "group.id",
    "group.instance.id",
    "enable.auto.commit",
    INTERCEPTORS,
];

pub(super) fn apply_to_producer(
    given: &ClientProperties,
    flags: &mut ProduceFlags,
) -> Result<(), String> {
    for name in ["acks", "request.required.acks"] {
        flags.acks = given.or_flag(flags.acks, name, "all, -1, 1 or 0", acks_of)?;
    }
    for name in ["compression.type", "compression.codec"] {
        let codecs = Compression::ALL.map(Compression::name).join(", ");
        let codec = |name: &str| Compression::from_name(&name.to_lowercase());
        flags.compression =
            given.or_flag(flags.compression, name, &format!("one of {codecs}"), codec)?;
    }
    let allows = |text: &str| text.to_lowercase().parse::<bool>().ok();
    let may_create = given.or_flag(None, "allow.auto.create.topics", "true or false", allows)?;
    flags.needs_topic = may_create == Some(false);
    let hashes = "this command hashes keys with murmur2, as the Java client does by default";
    let java = ["org.apache.kafka.clients.producer.internals.DefaultPartitioner"];
    given.require("partitioner", &["murmur2_random"], hashes)?;
    given.require("partitioner.class", &java, hashes)?;
    given.require("partitioner.ignore.keys", &["false"], hashes)?;
    given.require("transactional.id", &[], "this command writes no transactions")?;
    given.require(INTERCEPTORS, &[], NO_PLUGINS)
}

pub(super) fn apply_to_consumer(
    given: &ClientProperties,
    flags: &mut ConsumeFlags,
) -> Result<(), String> {
    let choice = |name, [no, yes]: [&str; 2], flag| {
        let parse = |text: &str| [no, yes].iter().position(|one| one.eq_ignore_ascii_case(text));
        let chosen = given.or_flag(flag, name, &format!("{no} or {yes}"), parse);
        chosen.map(|index| index == Some(1))
    };
    let of_flags = |chosen: [bool; 2]| chosen.iter().position(|is_given| *is_given);
    let isolation = of_flags([flags.read_committed, flags.read_uncommitted]);
    flags.read_uncommitted =
        choice("isolation.level", ["read_committed", "read_uncommitted"], isolation)?;
    // An offset or a time leaves nothing for the property to decide.
    if flags.offset.is_none() && flags.from_time.is_none() {
        let start = of_flags([flags.from_beginning, flags.from_end]);
        flags.from_end = choice("auto.offset.reset", ["earliest", "latest"], start)?;
    }
    apply_group(given, flags)?;
    given.require(INTERCEPTORS, &[], NO_PLUGINS)
}

fn apply_group(given: &ClientProperties, flags: &mut ConsumeFlags) -> Result<(), String> {
    const GROUP: &str = "group.id";
    let selects_offsets =
        !flags.partition.is_empty() || flags.offset.is_some() || flags.from_time.is_some();
    if flags.group.is_none() && given.get(GROUP).is_some() {
        // The file may be an application's, which would miss the records that this command commits.
        if !given.is_override(GROUP) {
            let why = "the command would commit offsets for that group; if it should, name the group with --group";
            return Err(given.refusal(GROUP, why));
        }
        if selects_offsets {
            return Err(
                given.refusal(GROUP, "a group cannot use --partition, --offset or --from-time")
            );
        }
    }
    let id = |text: &str| Some(text.to_owned()).filter(|id| id.len() <= i16::MAX as usize);
    flags.group = given.or_flag(flags.group.take(), GROUP, "at most 32767 bytes", id)?;
    if flags.group.is_some() {
        given.require(
            "enable.auto.commit",
            &["true"],
            "with a group, this command commits what it prints",
        )?;
        given.require("group.instance.id", &[], "this command cannot be a static member")?;
    }
    Ok(())
}
