//! What seeds meet too seldom, played step by step on whole brokers.

use super::*;
use crate::peer::one_record;

/// The partition of this number is led by the broker of the next, at first.
const WIDE: &str = TOPICS[0].0;

/// Three brokers to which nothing happens by chance.
fn calm() -> Run {
    let mut run = Run::new(0, false);
    run.shared.phase.set(Phase::Ending);
    run.set_up();
    run.until_whole_for(Duration::from_millis(200));
    run
}

impl Run {
    /// Runs a client to its end; `meanwhile` is done once it has begun.
    fn visit_while<T: 'static>(
        &mut self,
        client: impl AsyncFnOnce(Leaders) -> T + 'static,
        meanwhile: impl FnOnce(&mut Self),
    ) -> T {
        let (shared, found) = (Rc::clone(&self.shared), Rc::new(Cell::new(None)));
        let into = Rc::clone(&found);
        let visit = async move || into.set(Some(client(Leaders::new(&shared)).await));
        self.world.start(self.client, visit);
        meanwhile(self);
        self.wait("a client", |run| !run.world.is_running(run.client));
        found.take().expect("it has ended")
    }

    fn visit<T: 'static>(&mut self, client: impl AsyncFnOnce(Leaders) -> T + 'static) -> T {
        self.visit_while(client, |_| ())
    }

    /// Stops a broker as an operator does, changes its disk, and waits until it is in sync again.
    fn restart_with(&mut self, broker: i32, change: impl FnOnce(&Disk)) {
        let member = &self.members[broker as usize - 1];
        let (machine, disk) = (member.machine, member.disk.clone());
        member.stop.set(true);
        self.wait("a stop", |run| !run.world.is_running(machine));
        change(&disk);
        self.start(broker);
        self.until_whole_for(Duration::from_millis(600));
    }
}

#[test]
fn a_batch_that_has_rotted_is_read_from_every_leader() {
    let mut run = calm();
    run.visit(async |mut leaders| {
        for value in 0..500 {
            leaders.produce(WIDE, 0, -1, &one_record(value)).await.unwrap();
        }
    });
    let (before, began) = (run.read_all(), run.world.now());
    run.restart_with(1, |disk| {
        let mut files = disk.files();
        files.retain(|(path, _)| path.extension().is_some_and(|end| end == "log"));
        let (longest, _) = files.iter().max_by_key(|(_, bytes)| *bytes).unwrap();
        disk.flip_bit(longest, 3 * one_record(0).len() as u64 - 3, 0);
    });
    assert!(run.world.now() < began + Duration::from_secs(5), "it is mended, not copied anew");
    for _ in 0..run.brokers {
        run.elect_others();
        run.until_whole_for(Duration::from_millis(100));
        assert_eq!(run.read_all(), before);
    }
}
