//! Benchmarks the decoding of Produce and Fetch requests and the encoding of their responses.

use benches::{FETCH_LIMITS, fetched};
use criterion::Criterion;
use model::{ErrorCode, Offset, TopicId, TopicRef};
use std::hint::black_box;
use wire::fetch::{self, FetchHead, FetchPosition, FetchRequest};
use wire::leaders::LeaderHints;
use wire::primitives::Reader;
use wire::produce::{self, ProduceRequest, ProduceResult};

const HEAD: FetchHead<'_> = FetchHead { error: ErrorCode::None, session_id: 0, included: None };

pub(crate) fn wire_decode(c: &mut Criterion) {
    for partitions in [1, 100] {
        let records = [0; 1024];
        let mut bytes = Vec::new();
        let batches = (0..partitions).map(|p| (p, &records[..])).collect::<Vec<_>>();
        produce::put_request(&mut bytes, 9, -1, 1500, TopicRef::Name("topic"), batches.into_iter());
        let mut out = Vec::new();
        c.bench_function(&format!("wire/produce v9, {partitions} partitions"), |b| {
            b.iter(|| {
                let request = ProduceRequest::read(Reader::new(black_box(&bytes)), 9).unwrap();
                out.clear();
                let done =
                    request.partitions().map(|_| ProduceResult::appended(Offset(1), Offset(0), -1));
                produce::put_response(&mut out, 9, &request, done, LeaderHints::none());
                out.len()
            });
        });
        let (mut decoded, body) = (0, Reader::new(&out));
        produce::read_response(body, 9, |_, partition, error, base| {
            assert_eq!((partition, error, base), (decoded, ErrorCode::None, 1));
            decoded += 1;
        })
        .expect("the response decodes");
        assert_eq!(decoded, partitions);
        let requests: Vec<_> =
            (0..partitions).map(|partition| FetchPosition { partition, offset: 7 }).collect();
        let mut bytes = Vec::new();
        fetch::put_request(&mut bytes, 12, FETCH_LIMITS, "topic", TopicId::ZERO, &requests);
        c.bench_function(&format!("wire/fetch v12, {partitions} partitions"), |b| {
            b.iter(|| {
                let request = FetchRequest::read(Reader::new(black_box(&bytes)), 12).unwrap();
                out.clear();
                let found = request.partitions().map(|_| fetched());
                fetch::put_response(
                    &mut out,
                    12,
                    &request,
                    HEAD,
                    found,
                    |_| &[],
                    LeaderHints::none(),
                    |_| {},
                );
                out.len()
            });
        });
        let request = FetchRequest::read(Reader::new(&bytes), 12).expect("the request decodes");
        assert!(request.partitions().map(|requested| requested.partition).eq(0..partitions));
        println!("  check: {partitions} partitions read and answered, {} bytes", out.len());
    }
}
