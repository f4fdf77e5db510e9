//! DescribeTransactions 0 (KIP-664).

use crate::api::context::Transactions;
use crate::metadata::named::distinct;
use crate::network::request::Request;
use crate::shard::response::{Allowance, ResponseSize, read};
use auth::acl::Operation;
use runtime::Slice;
use wire::WireError;
use wire::messages::{
    DescribeTransactionsRequest, DescribeTransactionsResponse, DescribedTransaction,
};

pub(crate) async fn handle(
    transactions: Transactions<'_>,
    request: &Request,
    size: &mut ResponseSize,
) -> Result<DescribeTransactionsResponse, WireError> {
    let body = read::<DescribeTransactionsRequest>(request)?;
    let (ids, authorizer) =
        (distinct(body.transactional_ids).await, transactions.authorizer(request));
    let mut wanted = Vec::with_capacity(ids.len());
    for id in &ids {
        size.add(50 + id.len()).await?;
        wanted
            .push(authorizer.transactional_id(Operation::Describe, id).map(|()| (id.clone(), ())));
    }
    let describe = async |allowance: Allowance| {
        let found = transactions.step_each(wanted.clone(), move |coordinator, _, id, ()| {
            allowance.spend(|| Box::new(coordinator.describe(&id)), |it| bytes_of_topics(it))
        });
        found.await
    };
    let (mut transaction_states, mut slice) = (Vec::with_capacity(ids.len()), Slice::begin());
    for (transactional_id, found) in ids.into_iter().zip(size.add_built(describe).await?) {
        let mut described = found.map(|it| *it).unwrap_or_else(|error| DescribedTransaction {
            error_code: error.code(),
            transactional_id,
            ..Default::default()
        });
        // Topics that the principal may not describe are omitted.
        described.topics.retain(|one| authorizer.may_describe_topic(&one.topic));
        transaction_states.push(described);
        slice.yield_if_over().await;
    }
    let response = DescribeTransactionsResponse { transaction_states, ..Default::default() };
    Ok(response)
}

fn bytes_of_topics(described: &DescribedTransaction) -> usize {
    described.topics.iter().map(|topic| 10 + topic.topic.len() + 4 * topic.partitions.len()).sum()
}
