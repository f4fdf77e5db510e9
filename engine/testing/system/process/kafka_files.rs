//! The admin commands read the files of Kafka's tools, in the forms in which editors save them.

use crate::common::{serve, start_broker, temporary};
use crate::produce_consume::{Running, failure, numbers, rows, text};

/// The text as plain UTF-8, and as Windows saves it in UTF-8 and in UTF-16.
fn saved_forms(text: &str) -> [Vec<u8>; 3] {
    let marked = format!("\u{feff}{}", text.replace('\n', "\r\n"));
    [text.into(), marked.clone().into(), marked.encode_utf16().flat_map(u16::to_le_bytes).collect()]
}

#[test]
fn exported_offsets_undo_a_reset_and_a_partly_wrong_file_changes_nothing() {
    let broker = start_broker(&[]);
    let (at, file) = (&broker.address, broker.home().join("offsets.csv"));
    text(at, "topic create t -p 2", "");
    text(at, "produce t -p 0", &numbers(0..10));
    text(at, "group reset-offsets g -t t --to-offset 4 --execute", "");
    let export = || text(at, "group reset-offsets g --to-current --export", "");
    let saved = export();
    assert_eq!(saved, "t,0,4\nt,1,0\n");
    let restore = format!("group reset-offsets g --from-file {} --execute", file.display());
    for form in saved_forms(&saved) {
        text(at, "group reset-offsets g --to-latest --execute", "");
        std::fs::write(&file, form).unwrap();
        text(at, &restore, "");
        assert_eq!(export(), saved);
    }
    text(at, "topic create u -p 1", "");
    assert_eq!(text(at, "group reset-offsets g -t t -t u --to-current --export", ""), saved);
    for wrong in ["t,2,0", "missing,0,0", "t,1,1E+3"] {
        std::fs::write(&file, format!("t,0,9\n{wrong}\n")).unwrap();
        assert!(failure(at, &restore, "").contains("line 2"), "{wrong}");
        assert_eq!(export(), saved);
    }
}

#[test]
fn saved_forms_of_a_file_produce_the_same_records() {
    let broker = start_broker(&[]);
    for (number, form) in saved_forms("é:1\nb:2\n").into_iter().enumerate() {
        let produce = format!("produce t{number} --key-separator :");
        assert!(Running::start(&broker.address, &produce).finish(&form).status.success());
        let consume = format!("consume t{number} --from-beginning -n 2 --format json");
        let records = text(&broker.address, &consume, "");
        let record = |line| serde_json::from_str::<serde_json::Value>(line).unwrap();
        let pairs: Vec<_> = records
            .lines()
            .map(record)
            .map(|one| format!("{}{}", one["key"], one["value"]))
            .collect();
        assert_eq!(pairs, [r#""é""1""#, r#""b""2""#]);
    }
}

#[test]
fn plan_with_log_directories_moves_the_replica_and_its_rollback_plan_moves_it_back() {
    let dir = temporary();
    let [a, b, plan, undo] =
        ["a", "b", "plan", "undo"].map(|name| dir.path().join(name).display().to_string());
    let broker = serve(format!("{a},{b}").as_ref(), &[]).start();
    let at = &broker.address;
    text(at, "topic create t -p 1", "");
    let home = || {
        rows(at, "cluster directories").into_iter().find(|row| row["partitions"] == 1).unwrap()["directory"].as_str().unwrap().to_owned()
    };
    let before = home();
    let target = if before == a { &b } else { &a };
    let write = |dir: &str| {
        let entry = format!(r#"{{"topic":"t","partition":0,"replicas":[1],"log_dirs":["{dir}"]}}"#);
        let [.., utf16] = saved_forms(&format!("{{\"version\":1,\"partitions\":[{entry}]}}\n"));
        std::fs::write(&plan, utf16).unwrap();
    };
    write("/missing");
    assert!(
        failure(at, &format!("cluster reassign execute {plan}"), "")
            .contains("no reassignment was started")
    );
    write(target);
    assert!(failure(at, &format!("cluster reassign verify {plan}"), "").contains("is not in"));
    text(at, &format!("cluster reassign execute {plan} --undo {undo}"), "");
    text(at, &format!("cluster reassign verify {plan} --wait"), "");
    assert_eq!(&home(), target);
    text(at, &format!("cluster reassign execute {undo}"), "");
    text(at, &format!("cluster reassign verify {undo} --wait"), "");
    assert_eq!(home(), before);
}
