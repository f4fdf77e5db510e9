//! Sizes one candidate design: what a broker needs at the peak after the failures, and its disk.

use super::catalog::{Limits, Volume};
use super::classes::{ByteRates, Class};
use super::conditions::{
    Conditions, DEFAULTS, FAST_WRITE_S, IO_BYTES, Software, Tiering, ZONE_ROUND_TRIP_S,
};
use super::disk_writes::Shares;
use super::offers::Msk;
use super::offers::{Hardware, Offers};
use super::resource::Resource;
use super::store_limits::led_bytes_max;
use super::traffic::{Load, Traffic};
use super::usage::{Costs, Usage};
use super::workload::{Layout, Workload};
use model::io_sizes::UPLOAD_BUFFER_MEMORY_DIVISOR;

/// The values of `weir.remote.replication.interval.ms` that the search tries, in seconds.
const TRANSIT_INTERVALS_S: [f64; 5] = [1.0, 0.5, 0.25, 0.1, 0.05];

/// The variables that the user has fixed. `None` leaves one to the search.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Fixed {
    /// Whether only selected hardware may be used.
    pub(super) hardware: bool,
    /// Whether the replication factor is exact, rather than a minimum.
    pub(super) replicas: bool,
    pub(super) brokers: Option<f64>,
    pub(super) disk_gb: Option<f64>,
    pub(super) disk_mb_per_s: Option<f64>,
    pub(super) disk_iops: Option<f64>,
    pub(super) follower_fetching: Option<bool>,
    pub(super) tiering: Option<bool>,
    pub(super) bucket_replication: Option<bool>,
    pub(super) rack_aware_producers: Option<bool>,
    /// Whether brokers may lead no partition, and hold more replicas than their size suggests. This
    /// is for inputs that have no other design.
    pub(super) bends_rules: bool,
    /// Whether Weir acknowledges without an fsync, as Kafka does.
    pub(super) skips_fsync: bool,
}

/// Everything that a search depends on.
#[derive(Clone, Copy, Debug)]
pub(super) struct Question<'o> {
    pub(super) workload: Workload,
    pub(super) costs: Costs,
    pub(super) fixed: Fixed,
    pub(super) offers: &'o Offers,
    /// The parts of the load by their retention.
    pub(super) classes: &'o [Class],
}

/// One resource of the busiest broker.
#[derive(Clone, Copy, Debug)]
pub(super) struct Need {
    pub(super) resource: Resource,
    pub(super) used: f64,
    /// What the broker has at the target utilization.
    pub(super) usable: f64,
    /// The same with the largest and fastest volume that it could have.
    pub(super) ceiling: f64,
}

impl Need {
    /// The factor by which the use could grow without a change to the design.
    pub(super) fn margin(&self) -> f64 {
        self.usable / self.used
    }
}

/// The provisioned disk of one broker.
#[derive(Clone, Copy, Debug)]
pub(super) struct Disk {
    pub(super) gb: f64,
    pub(super) mb_per_s: f64,
    pub(super) iops: f64,
}

/// A sized candidate, which may or may not meet the workload.
#[derive(Clone, Debug)]
pub(super) struct Design<'o> {
    pub(super) question: Question<'o>,
    pub(super) hardware: &'o Hardware,
    pub(super) layout: Layout,
    pub(super) mean: Load,
    pub(super) peak: Load,
    pub(super) conditions: Conditions,
    pub(super) mean_traffic: Traffic,
    /// The usage of the busiest broker at the peak, and its shares.
    pub(super) usage: Usage,
    pub(super) shares: Shares,
    /// The share of the uploaded bytes that it reads from its disk.
    pub(super) upload_reads: f64,
    pub(super) price_per_hour: f64,
    pub(super) disk: Disk,
    pub(super) needs: Vec<Need>,
    pub(super) p99_ms: f64,
}

/// The replicas that a broker holds by default, as Amazon recommends for MSK.
pub(super) fn usual_replicas_max(cores: f64) -> f64 {
    (250.0 * cores).clamp(1000.0, 4000.0)
}

/// The share of its uploaded bytes that a broker with `memory_bytes` reads from its disk, if it leads
/// `led` of a load of `bytes_per_s`. Weir reads those that do not fit into its upload buffers when
/// all partitions fill their objects at the same time.
fn upload_reads(
    at: &Conditions,
    load: &Load,
    bytes_per_s: f64,
    led: f64,
    memory_bytes: f64,
) -> f64 {
    if !load.is_tiered || at.software == Software::Kafka {
        return f64::from(u8::from(load.is_tiered));
    }
    let Tiering { object_bytes, segment_bytes, upload_interval_s, task_interval_s, .. } =
        at.tiering;
    let objects = load.partitions * object_bytes.min(segment_bytes);
    let waiting = objects.min(bytes_per_s * upload_interval_s) + bytes_per_s * task_interval_s;
    let buffers = (memory_bytes / UPLOAD_BUFFER_MEMORY_DIVISOR as f64)
        .min(DEFAULTS.remote.upload_buffer_bytes as f64);
    (1.0 - buffers / (waiting * led)).max(0.0)
}

/// The memory of a broker that stores `bytes_per_s`.
fn needed_memory_gb(software: Software, bytes_per_s: f64) -> f64 {
    match software {
        Software::Weir => 2.0 + 4.0 * bytes_per_s / 1e9,
        Software::Kafka => 5.0 + 30.0 * bytes_per_s / 1e9,
    }
}

/// A limit, or else what the user's own server must sustain.
fn stated(limit: f64, needed: f64) -> f64 {
    if limit.is_finite() { limit } else { needed.ceil() }
}

/// The cheapest disk of this volume type that offers `wanted`, or else the best that it can offer.
fn provision(volume: &Volume, fixed: &Fixed, wanted: Disk) -> Disk {
    let unlimited = |limit: Option<f64>| limit.unwrap_or(f64::MAX);
    let mb_per_s = fixed.disk_mb_per_s.unwrap_or(wanted.mb_per_s);
    let for_throughput = volume.iops_per_mb_per_s.map_or(0.0, |ratio| ratio * mb_per_s.ceil());
    let iops = fixed.disk_iops.unwrap_or(wanted.iops.max(for_throughput));
    let tb =
        (mb_per_s / unlimited(volume.mb_per_s_per_tb)).max(iops / unlimited(volume.iops_per_tb));
    let gb = wanted.gb.max(tb * 1e3).ceil().max(volume.min_gb.unwrap_or(1.0));
    let gb = fixed.disk_gb.unwrap_or(gb).min(volume.max_gb);
    let granted = |fixed: Option<f64>, wanted: f64, price: f64, per_tb: Option<f64>| {
        let ordered = fixed.unwrap_or(if price > 0.0 { wanted.ceil() } else { f64::MAX });
        ordered.min(unlimited(per_tb.map(|rate| rate * gb / 1e3)))
    };
    let (iops, mb_per_s) = (iops.max(volume.free_iops), mb_per_s.max(volume.free_mb_per_s));
    let iops = granted(fixed.disk_iops, iops, volume.price_per_iops_month, volume.iops_per_tb)
        .min(unlimited(volume.max_iops));
    let price = volume.price_per_mb_per_s_month;
    let mb_per_s = granted(fixed.disk_mb_per_s, mb_per_s, price, volume.mb_per_s_per_tb)
        .min(unlimited(volume.max_mb_per_s))
        .min(unlimited(volume.iops_per_mb_per_s.map(|ratio| (iops / ratio).floor())));
    Disk { gb, mb_per_s, iops }
}

impl<'o> Question<'o> {
    pub(super) fn name(&self) -> &'static str {
        self.offers.msk.map_or(self.costs.software.name(), Msk::name)
    }

    fn conditions(&self, volume: &Volume) -> Conditions {
        let store = &self.workload.store;
        Conditions {
            fsyncs: !self.fixed.skips_fsync,
            write_s: volume
                .write_latency_ms
                .filter(|_| !self.fixed.skips_fsync)
                .map_or(FAST_WRITE_S, |ms| ms / 1e3),
            io_bytes: volume.io_kib.map_or(IO_BYTES, |kib| kib * 1024.0),
            store_s: store.store_latency,
            tiering: Tiering {
                object_bytes: store.object_size,
                segment_bytes: store.segment_size,
                upload_interval_s: store.upload_interval.min(store.local_retention_s()),
                task_interval_s: DEFAULTS.remote.task_interval.as_secs_f64(),
                expires: true,
                cold_read_share: store.cold_read_share,
                upload_cpu: store.upload_cpu,
            },
            ..Conditions::in_zones(self.costs.software, self.workload.zones)
        }
    }

    /// The estimated end-to-end p99. It assumes that the headroom keeps queues short.
    fn p99_ms(&self, load: &Load, at: &Conditions) -> f64 {
        let mut seconds = load.linger_s;
        if at.software == Software::Weir {
            // A record waits for the write in progress and for its own, on a leader and a follower.
            seconds += 2.0 * load.replicas.min(2.0) * (at.write_s - FAST_WRITE_S).max(0.0);
        }
        if self.workload.zones > 1.0 {
            // It travels to the leader, to a follower and to a consumer.
            seconds += 3.0 * ZONE_ROUND_TRIP_S;
        }
        if load.bucket_followers > 0.0 {
            seconds += load.transit_interval_s + 2.0 * at.store_s;
        }
        self.costs.latency_ms + seconds * 1e3
    }

    /// The survivors lead all partitions, and can take over the replicas of the failed brokers. Rack
    /// awareness keeps those replicas in their zone while a broker is left there.
    fn shares(&self, load: &Load) -> Shares {
        let Workload { zones, failures, partitions, .. } = self.workload;
        let whole = |share: f64| match partitions {
            Some(count) => ((share * count - 1e-9).ceil() / count).min(1.0),
            None => share.min(1.0),
        };
        let leader = whole(1.0 / self.workload.survivors(load.brokers));
        let in_zone = load.replicas / zones / (load.brokers / zones - failures).max(1.0);
        let replica = whole(in_zone.max(load.replicas / (load.brokers - failures)));
        Shares { replica: replica.max(leader), leader }
    }

    /// The disk for these needs, and the best one that the hardware could have.
    fn disks(&self, Hardware { volume, limits, .. }: &Hardware, wanted: Disk) -> [Disk; 2] {
        let mut disk = provision(volume, &self.fixed, wanted);
        // A volume that has no limit and no price for a rate leaves that rate to the instance.
        if disk.mb_per_s > 1e15 {
            disk.mb_per_s = stated(limits.disk_mb, wanted.mb_per_s);
        }
        if disk.iops > 1e15 {
            disk.iops = stated(limits.iops, wanted.iops);
        }
        let most = Disk { gb: volume.max_gb, mb_per_s: limits.disk_mb, iops: limits.iops };
        [disk, provision(volume, &self.fixed, most)]
    }

    /// Uploads for followers get the cheapest interval that the objective allows, or else the shortest
    /// one. A longer interval can cost more, because its uploads may just exceed an object's size.
    pub(super) fn size(&self, hardware: &'o Hardware, layout: Layout) -> Design<'o> {
        let load = self.workload.load(layout, self.costs.partition_bytes_per_s);
        if !layout.bucket_replication {
            return self.size_for(hardware, layout, load);
        }
        let at = self.conditions(&hardware.volume);
        let loads =
            TRANSIT_INTERVALS_S.map(|transit_interval_s| Load { transit_interval_s, ..load });
        let is_allowed = |load: &Load| self.workload.is_met_by(self.p99_ms(load, &at));
        let sized = |load| self.size_for(hardware, layout, load);
        let ([.., shortest], mut designs) =
            (loads, loads.into_iter().filter(is_allowed).map(sized));
        let longest = designs.next().unwrap_or_else(|| sized(shortest));
        if !longest.is_feasible() {
            // A shorter interval only adds work for the brokers.
            return longest;
        }
        let cheaper = |best: Design<'o>, next: Design<'o>| match next.per_month() < best.per_month()
        {
            true => next,
            false => best,
        };
        designs.filter(Design::is_feasible).fold(longest, cheaper)
    }

    fn size_for(&self, hardware: &'o Hardware, layout: Layout, mean: Load) -> Design<'o> {
        let mut design = self.size_resources(hardware, layout, mean);
        let memory_bytes = hardware.instance.memory_gb * 1e9;
        let most =
            led_bytes_max(&design.mean, &design.conditions, memory_bytes, self.workload.headroom);
        let used = design.usage.traffic.bytes * design.shares.leader / 1e6;
        let need =
            |usable| Need { resource: Resource::StoreTraffic, used, usable, ceiling: usable };
        design.needs.extend(most.map(|bytes| need(bytes / 1e6)));
        if self.offers.is_express() { design.with_express_limits() } else { design }
    }

    fn size_resources(&self, hardware: &'o Hardware, layout: Layout, mean: Load) -> Design<'o> {
        let (Self { workload, costs, fixed, .. }, Hardware { instance, volume, limits, .. }) =
            (self, hardware);
        let at = self.conditions(volume);
        let peak = workload.peaks().applied_to(mean);
        let (shares, mean_traffic) = (self.shares(&mean), mean.traffic(&at));
        let usage = peak.usage(costs, &at, shares, true);
        let (bytes, busy, fill) = (usage.traffic.bytes, workload.headroom, workload.disk_fill);
        let upload_reads = upload_reads(&at, &peak, bytes, shares.leader, instance.memory_gb * 1e9);
        let read = bytes * shares.leader * (peak.fanout.min(1.0) + upload_reads);
        let gb = self.disk_bytes(&mean, ByteRates { mean: mean_traffic.bytes, peak: bytes })
            * shares.replica
            / 1e9;
        let (mb_per_s, iops) = ((usage.disk_bytes + read) / 1e6, usage.iops + read / at.io_bytes);
        let [received, sent] = [usage.network_in / 1e6, usage.network_out / 1e6];
        let needed = Limits {
            network_mb: received.max(sent) / busy,
            disk_mb: mb_per_s / busy,
            iops: iops / busy,
        };
        let wanted = Disk { gb: gb / fill, mb_per_s: needed.disk_mb, iops: needed.iops };
        let [disk, most] = self.disks(hardware, wanted);
        let memory_gb = needed_memory_gb(costs.software, bytes * shares.replica);
        let need = |resource, used, [own, most]: [f64; 2], share: f64| Need {
            resource,
            used,
            usable: own * share,
            ceiling: most * share,
        };
        let network = [stated(limits.network_mb, needed.network_mb), limits.network_mb];
        let rates = [disk, most].map(|disk| disk.mb_per_s.min(limits.disk_mb));
        let usual = usual_replicas_max(if fixed.bends_rules { f64::MAX } else { instance.cores });
        let replicas_max = [workload.replicas_per_broker.unwrap_or(usual); 2];
        let mut needs = vec![
            need(Resource::Cpu, usage.cores, [instance.cores; 2], busy),
            need(Resource::DiskSpace, gb, [disk.gb, most.gb], fill),
            need(Resource::DiskWrites, usage.disk_bytes / 1e6, rates, busy),
            need(Resource::NetworkIn, received, network, busy),
            need(Resource::NetworkOut, sent, network, busy),
            need(Resource::Memory, memory_gb, [instance.memory_gb; 2], 1.0),
            need(Resource::DiskReadsAndWrites, mb_per_s, rates, busy),
            need(Resource::Replicas, mean.partitions * shares.replica, replicas_max, 1.0),
            need(
                Resource::DiskIops,
                iops,
                [disk, most].map(|disk| disk.iops.min(limits.iops)),
                busy,
            ),
        ];
        let carried = costs.broker_bytes_per_s.map(|max| [max / 1e6; 2]);
        needs.extend(carried.map(|max| need(Resource::Latency, received + sent, max, 1.0)));
        let (p99_ms, price_per_hour) = (self.p99_ms(&mean, &at), hardware.price_per_hour(needed));
        Design {
            question: *self,
            hardware,
            layout,
            mean,
            peak,
            conditions: at,
            mean_traffic,
            usage,
            shares,
            upload_reads,
            price_per_hour,
            disk,
            needs,
            p99_ms,
        }
    }
}

impl Design<'_> {
    pub(super) fn is_fast_enough(&self) -> bool {
        self.question.workload.is_met_by(self.p99_ms)
    }

    /// The lowest objective in whole milliseconds that this design meets.
    pub(super) fn lowest_objective_ms(&self) -> f64 {
        (self.p99_ms - 1e-10).ceil()
    }

    pub(super) fn is_feasible(&self) -> bool {
        self.is_fast_enough() && self.needs.iter().all(|need| need.margin() >= 1.0 - 1e-9)
    }

    /// The resource that first requires more or larger brokers.
    pub(super) fn limit(&self) -> &Need {
        let load = |need: &Need| need.used / need.ceiling;
        self.needs.iter().max_by(|a, b| load(a).total_cmp(&load(b))).expect("there are needs")
    }

    pub(super) fn need(&self, resource: Resource) -> &Need {
        self.needs.iter().find(|need| need.resource == resource).expect("every design has it")
    }

    pub(super) fn software(&self) -> Software {
        self.question.costs.software
    }

    pub(super) fn name(&self) -> &'static str {
        self.question.name()
    }

    /// The mean bytes of a key and a value at the peak.
    pub(super) fn peak_payload_bytes(&self) -> f64 {
        let growth = self.peak.record_bytes - self.mean.record_bytes;
        (self.question.workload.payload_bytes + growth).max(1.0)
    }

    pub(super) fn write_amplification(&self) -> f64 {
        self.usage.disk_bytes / (self.usage.traffic.bytes * self.shares.replica)
    }
}
