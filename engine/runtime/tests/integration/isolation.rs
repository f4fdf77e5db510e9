//! Name resolution, and the rules that keep a simulation away from the real network.

use runtime::simulated::{Disk, Simulation};
use runtime::socket::{Listener, Socket};
use runtime::world::World;
use runtime::{Io, Runtime, blocking, names, thread, timer};
use std::cell::RefCell;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::rc::Rc;
use std::time::Duration;

const HOST: IpAddr = IpAddr::V4(Ipv4Addr::new(192, 0, 2, 1));
const SECOND: Duration = Duration::from_secs(1);

fn simulate(test: impl Future<Output = ()> + 'static) {
    let mut world = World::new(1);
    let machine = world.add_machine(HOST, Disk::default());
    world.start(machine, || test);
    world.run_for(SECOND);
    assert!(!world.is_running(machine));
}

#[test]
fn system_resolver_returns_localhost_and_literals_and_rejects_malformed_addresses() {
    let test = async {
        let local = names::resolve("localhost:7").await.unwrap();
        assert!(!local.is_empty());
        assert!(local.iter().all(|found| found.ip().is_loopback() && found.port() == 7));
        assert_eq!(names::resolve("[::1]:7").await.unwrap(), ["[::1]:7".parse().unwrap()]);
        assert!(names::first_blocking("localhost:7").unwrap().ip().is_loopback());
        // The C library rejects an empty label without a DNS query.
        for address in ["localhost", "localhost:x", "localhost:65536", "no..host:7"] {
            assert!(names::resolve(address).await.is_err(), "{address}");
            assert!(names::first_blocking(address).is_err(), "{address}");
        }
    };
    Runtime::new(Io::Host).unwrap().block_on(test).unwrap();
}

#[test]
fn name_keeps_its_last_addresses_while_lookups_fail() {
    let (mut world, results) = (World::new(1), Rc::new(RefCell::new(Vec::new())));
    let (machine, found) = (world.add_machine(HOST, Disk::default()), Rc::clone(&results));
    world.start(machine, || async move {
        loop {
            let addresses = names::resolve("broker.test:9092").await.ok();
            found.borrow_mut().push(addresses);
            timer::sleep(SECOND + SECOND / 10).await;
        }
    });
    let moved = IpAddr::from([192, 0, 2, 2]);
    for addresses in [&[][..], &[HOST], &[], &[moved]] {
        world.set_name("broker.test", addresses);
        world.run_for(SECOND);
    }
    let at = |ip| Some(vec![SocketAddr::new(ip, 9092)]);
    assert_eq!(*results.borrow(), [None, at(HOST), at(HOST), at(moved)]);
}

#[test]
#[should_panic(expected = "real lookup of \"localhost\"")]
fn lookup_of_an_unregistered_name_panics_under_simulation() {
    simulate(async { drop(names::resolve("localhost:7").await) });
}

#[test]
#[should_panic(expected = "real lookup of \"localhost\"")]
fn blocking_lookup_panics_in_a_simulation_without_a_network() {
    let runtime = Runtime::new(Io::Simulated(Simulation::new(Disk::default(), 1))).unwrap();
    let _ = runtime.block_on(async { drop(names::resolve_blocking("localhost", 7)) });
}

#[test]
#[should_panic(expected = "real thread \"escape\"")]
fn real_thread_panics_under_simulation() {
    simulate(async { drop(thread::spawn("escape", None, || ())) });
}

#[test]
#[should_panic(expected = "real thread \"escape\"")]
fn blocking_call_panics_under_simulation() {
    simulate(async { drop(blocking::on_thread("escape", SECOND, || ()).await) });
}

#[test]
#[should_panic(expected = "real socket")]
fn real_socket_panics_under_simulation() {
    let listener = Listener::bind((Ipv4Addr::LOCALHOST, 0).into(), false).unwrap();
    simulate(async move { drop(listener.accept().await) });
}

#[test]
fn simulated_connection_does_not_reach_a_real_listener() {
    let listener = Listener::bind((Ipv4Addr::LOCALHOST, 0).into(), false).unwrap();
    let address = listener.local_address().unwrap();
    simulate(async move {
        let connected = timer::within(SECOND / 2, Socket::connect(address)).await;
        assert!(!matches!(connected, Some(Ok(_))));
    });
}

#[test]
#[should_panic(expected = "192.0.2.0/24")]
fn simulated_machine_refuses_a_routable_address() {
    World::new(1).add_machine([10, 0, 0, 1].into(), Disk::default());
}
