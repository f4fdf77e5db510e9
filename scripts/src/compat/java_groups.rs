//! `compat java-groups`: runs Apache Kafka's consumers and tools with consumer protocol groups and
//! share groups.

use crate::compat::java_suites::Jvm;
use crate::support::kafka;
use crate::support::steps::{self, Done, top};
use crate::support::weir;

const SHARE_GROUPS: &str = "consumer.group.ShareGroupCommand";
/// The class, the arguments and the expected output of each case, in execution order. Consecutive
/// whitespace in the output counts as one space.
const CASES: [(&str, &str, &str); 13] = [
    ("VerifiableProducer", "--topic t --max-messages 500", "\"acked\":500"),
    (
        "consumer.ConsoleConsumer",
        "--topic t --from-beginning --max-messages 500 --command-config $FILE",
        "a total of 500 messages",
    ),
    (
        "VerifiableConsumer",
        "--topic t --group-id c --group-protocol consumer --max-messages 500",
        "\"offset\":500}],\"success\":true",
    ),
    (
        "ConsumerPerformance",
        "--topic t --num-records 500 --timeout 120000 --command-config $FILE",
        ", 500, ",
    ),
    (SHARE_GROUPS, "--group a --topic t --reset-offsets --to-earliest --execute", "a t 0 0"),
    (
        "consumer.ConsoleShareConsumer",
        "--topic t --group a --max-messages 500",
        "a total of 500 messages",
    ),
    (SHARE_GROUPS, "--group a --describe --offsets", "a t 0 500 0"),
    (SHARE_GROUPS, "--group a --topic t --reset-offsets --to-earliest --execute", "a t 0 0"),
    (
        "ShareConsumerPerformance",
        "--topic t --group a --num-records 500 --timeout 120000",
        ", 500, ",
    ),
    (
        "VerifiableShareConsumer",
        "--topic t --group-id v --max-messages 500 --offset-reset-strategy earliest",
        "offsets_acknowledged",
    ),
    (SHARE_GROUPS, "--list --state", "a Empty"),
    (SHARE_GROUPS, "--group a --topic t --delete-offsets", "t Successful"),
    (SHARE_GROUPS, "--group a --delete", "was successful"),
];

pub(crate) fn run() -> Done {
    let classes = format!("{}/*", kafka::libs_of(kafka::NEWEST)?.display());
    steps::build_programs(&["weir"])?;
    let broker = weir::start_fresh(&top().join("target/debug/weir"), "compat/java-groups", &[])?;
    let (address, home) = (broker.address.as_str(), broker.home());
    let file = home.join("consumer.properties");
    std::fs::write(&file, "group.protocol=consumer\n").map_err(|error| error.to_string())?;
    let file = file.to_string_lossy();
    for (class, words, wanted) in CASES {
        let arguments = words.split(' ').map(|word| if word == "$FILE" { &file } else { word });
        let arguments: Vec<&str> = arguments.chain(["--bootstrap-server", address]).collect();
        let main = format!("org.apache.kafka.tools.{class}");
        let mut tool = Jvm::start(home, class, &classes, &main, &arguments)?;
        let (ended_well, message) = (tool.wait_for_success(), tool.output());
        if !ended_well || !message.split_whitespace().collect::<Vec<_>>().join(" ").contains(wanted)
        {
            return Err(format!("{class} {words} does not say {wanted:?}:\n{message}"));
        }
        println!("    pass {class} {words}");
    }
    Ok(())
}
