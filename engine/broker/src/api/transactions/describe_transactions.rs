//! DescribeTransactions 0 (KIP-664).

use crate::api::context::Transactions;
use crate::metadata::named::distinct;
use crate::network::request::Request;
use crate::shard::response::{ResponseSize, read};
use auth::acl::Operation;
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
    let mut transaction_states = Vec::new();
    let authorizer = transactions.authorizer(request);
    for id in distinct(body.transactional_ids).await {
        if let Err(error) = authorizer.transactional_id(Operation::Describe, &id) {
            let (error_code, transactional_id) = (error.code(), id);
            transaction_states.push(DescribedTransaction {
                error_code,
                transactional_id,
                ..Default::default()
            });
            continue;
        }
        let name = id.clone();
        let found = transactions.step(&id, move |_, coordinator, _| coordinator.describe(&name));
        let mut described = found.await.unwrap_or_else(|error| DescribedTransaction {
            error_code: error.code(),
            transactional_id: id,
            ..Default::default()
        });
        // Topics that the principal may not describe are omitted.
        described.topics.retain(|one| authorizer.may_describe_topic(&one.topic));
        let topics = described
            .topics
            .iter()
            .map(|topic| 10 + topic.topic.len() + 4 * topic.partitions.len());
        size.add(50 + described.transactional_id.len() + topics.sum::<usize>()).await?;
        transaction_states.push(described);
    }
    let response = DescribeTransactionsResponse { transaction_states, ..Default::default() };
    Ok(response)
}
