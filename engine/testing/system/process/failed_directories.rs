//! A log directory whose superblocks are lost or corrupt when the broker starts.

use crate::common::{serve, temporary};
use crate::produce_consume::{numbers, rows, text};

#[test]
fn directory_without_superblocks_is_listed_as_offline_and_returns_with_them() {
    let dir = temporary();
    let [a, b] = ["a", "b"].map(|name| dir.path().join(name));
    let both = format!("{},{}", a.display(), b.display());
    let start = || serve(both.as_ref(), &[]).start();
    let mut broker = start();
    text(&broker.address, "topic create t -p 4", "");
    text(&broker.address, "produce t", &numbers(0..100));
    broker.stop();
    // The broker's optional files must not make the directory look like another program's.
    std::fs::write(a.join("scrub"), "").unwrap();
    let superblocks = ["superblock.0", "superblock.1"].map(|name| a.join(name));
    let saved = superblocks.each_ref().map(|path| std::fs::read(path).unwrap());
    for is_corrupt in [false, true] {
        for path in &superblocks {
            match is_corrupt {
                true => std::fs::write(path, [0x55; 300]).unwrap(),
                false => std::fs::remove_file(path).unwrap(),
            }
        }
        let mut broker = start();
        let listed = rows(&broker.address, "cluster directories");
        let states = listed.iter().map(|row| ["directory", "state"].map(|key| row[key].as_str()));
        let expected = [[b.to_str(), Some("online")], [a.to_str(), Some("offline")]];
        assert_eq!(Vec::from_iter(states), expected);
        let log = broker.stop();
        assert!(log.contains("restore one of them from a backup"), "{log}");
    }
    superblocks.iter().zip(saved).for_each(|(path, bytes)| std::fs::write(path, bytes).unwrap());
    let mut broker = start();
    assert_eq!(text(&broker.address, "consume t", "").lines().count(), 100);
    broker.stop();
}
