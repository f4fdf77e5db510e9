//! Gets a temporary key from the service of a role.

use crate::host::{Host, IssueError, Issued, Route};
use crate::source::{Role, RoleKind};
use http::proxy::Proxies;
use reqsign_aws_core::{
    AssumeRoleWithWebIdentityCredentialProvider, ECSCredentialProvider, IMDSv2CredentialProvider,
};
use transport::ServiceTls;

impl Role {
    /// Requests a new key. A token file is read each time, because the platform rotates it.
    ///
    /// # Errors
    /// The service is unreachable or refuses the request, or a token file cannot be read.
    pub async fn issue(
        &self,
        tls: Result<ServiceTls, String>,
        proxies: &Proxies,
    ) -> Result<Issued, IssueError> {
        let host = |proxies, remedy| {
            Host::new(Route { tls, proxies, sts: Ok(None), reads_profiles: false, remedy })
        };
        // The agents of a container and of an instance issue credentials to any caller, so they
        // are never reached through a proxy.
        let (direct, server) = (Proxies::default(), self.endpoint.to_string());
        match &self.kind {
            RoleKind::WebIdentity { token_file, arn, session_name } => {
                let host =
                    host(proxies.clone(), "check AWS_ROLE_ARN and the trust policy of that role");
                let provider = || {
                    AssumeRoleWithWebIdentityCredentialProvider::with_config(
                        arn.clone(),
                        token_file.clone(),
                    )
                    .with_role_session_name(session_name.clone())
                    .with_sts_endpoint(server.clone())
                };
                host.issue(provider, &host.context()).await
            }
            RoleKind::Container { token, token_file } => {
                let host = host(direct, "check that the task or the pod has a role");
                let url = server + &self.endpoint.target();
                let plain = || ECSCredentialProvider::new().with_endpoint(url.clone());
                let provider = || match (token_file, token) {
                    (Some(file), _) => plain().with_auth_token_file(file),
                    (None, Some(token)) => plain().with_auth_token(token),
                    (None, None) => plain(),
                };
                host.issue(provider, &host.context()).await
            }
            RoleKind::Instance => {
                let host = host(direct, "check that the instance has an instance profile");
                let provider = || IMDSv2CredentialProvider::new().with_endpoint(server.clone());
                host.issue(provider, &host.context()).await
            }
        }
    }
}
