//! The requests that change ACLs and SCRAM credentials.

use crate::controller::Controller;
use metadata::security_changes;
use wire::messages::{
    AlterUserScramCredentialsRequest, AlterUserScramCredentialsResponse, CreateAclsRequest,
    CreateAclsResponse, DeleteAclsRequest, DeleteAclsResponse,
};

impl Controller {
    /// Handles CreateAcls.
    pub fn create_acls(&mut self, request: &CreateAclsRequest) -> CreateAclsResponse {
        let ids: Vec<_> = request.creations.iter().map(|_| self.fresh_id()).collect();
        let mut ids = ids.into_iter();
        let fresh = || ids.next().expect("each ACL has an id");
        let (records, response) =
            security_changes::create_acls(&self.state.secured, request, fresh);
        self.write(records);
        response
    }

    /// Handles DeleteAcls.
    pub fn delete_acls(&mut self, request: &DeleteAclsRequest) -> DeleteAclsResponse {
        let (records, response) = security_changes::delete_acls(&self.state.secured, request);
        self.write(records);
        response
    }

    /// Handles AlterUserScramCredentials.
    pub fn alter_users(
        &mut self,
        request: &AlterUserScramCredentialsRequest,
    ) -> AlterUserScramCredentialsResponse {
        let (records, response) = security_changes::alter_users(&self.state.secured, request);
        self.write(records);
        response
    }
}
