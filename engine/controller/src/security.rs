//! The requests that change ACLs and SCRAM credentials.

use crate::controller::Controller;
use metadata::security_changes;
use wire::messages::{
    AlterUserScramCredentialsRequest, AlterUserScramCredentialsResponse, CreateAclsRequest,
    CreateAclsResponse, DeleteAclsRequest, DeleteAclsResponse,
};

impl Controller {
    /// Makes rules.
    pub fn create_acls(&mut self, asked: &CreateAclsRequest) -> CreateAclsResponse {
        let ids: Vec<_> = asked.creations.iter().map(|_| self.fresh_id()).collect();
        let mut ids = ids.into_iter();
        let fresh = || ids.next().expect("one for each");
        let (records, answer) = security_changes::create_acls(&self.state.secured, asked, fresh);
        self.write(records);
        answer
    }

    /// Deletes rules.
    pub fn delete_acls(&mut self, asked: &DeleteAclsRequest) -> DeleteAclsResponse {
        let (records, answer) = security_changes::delete_acls(&self.state.secured, asked);
        self.write(records);
        answer
    }

    /// Gives users passwords, and takes them away.
    pub fn alter_users(
        &mut self,
        asked: &AlterUserScramCredentialsRequest,
    ) -> AlterUserScramCredentialsResponse {
        let (records, answer) = security_changes::alter_users(&self.state.secured, asked);
        self.write(records);
        answer
    }
}
