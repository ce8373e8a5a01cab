//! The steps of a login: discovery, authorization, the code exchange and the verification of the ID token.

use std::io;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use dwell_server::{Config, ExternalAccount, IdentityProvider, Problem, SignOnError};
use futures::future::BoxFuture;
use openidconnect::core::{
    CoreAuthenticationFlow, CoreClient, CoreClientAuthMethod, CoreErrorResponseType, CoreGenderClaim,
    CoreIdTokenVerifier, CoreJsonWebKeySet, CoreJweContentEncryptionAlgorithm, CoreJwsSigningAlgorithm,
    CoreProviderMetadata, CoreTokenResponse,
};
use openidconnect::{
    AuthType, AuthorizationCode, ClientId, ClientSecret, EndpointMaybeSet, EndpointNotSet, EndpointSet, IdTokenClaims,
    IssuerUrl, Nonce, OAuth2TokenResponse as _, PkceCodeChallenge, PkceCodeVerifier, RedirectUrl, RequestTokenError,
    Scope, UserInfoClaims,
};
use serde_json::json;
use tokio::sync::Mutex;

use crate::attempt::Attempt;
use crate::claims::{OtherClaims, strings};
use crate::error::{describe, invalid_setting, unavailable};
use crate::http_client::{HttpClient, require_secure};

/// How long the provider's metadata is reused. Anyone can start a login, which must not flood the provider.
const METADATA_LIFETIME: Duration = Duration::from_secs(60);
/// How long a failed discovery is not repeated.
const FAILURE_LIFETIME: Duration = Duration::from_secs(1);

type Result<T, E = SignOnError> = std::result::Result<T, E>;
type Client =
    CoreClient<EndpointSet, EndpointNotSet, EndpointNotSet, EndpointNotSet, EndpointMaybeSet, EndpointMaybeSet>;
type IdToken =
    openidconnect::IdToken<OtherClaims, CoreGenderClaim, CoreJweContentEncryptionAlgorithm, CoreJwsSigningAlgorithm>;

/// The client for one OpenID Connect provider.
pub struct Provider {
    issuer: IssuerUrl,
    client_id: ClientId,
    secret_file: Option<PathBuf>,
    redirect_url: RedirectUrl,
    scopes: Vec<Scope>,
    user_claim: String,
    groups_claim: String,
    http: HttpClient,
    /// The outcome of the last discovery, and when it expires.
    discovered: Mutex<Option<(Result<CoreProviderMetadata>, Instant)>>,
}

impl Provider {
    /// Creates the client, or returns `None` if `oidc_issuer` is not set. Does not contact the provider, so that a node
    /// can start while the provider is down.
    ///
    /// # Errors
    /// Fails if a URL, the secret file or the CA file is invalid.
    pub fn new(config: &Config) -> Result<Option<Provider>, Problem> {
        let Some((issuer, redirect)) = config.oidc_issuer.clone().zip(config.oidc_redirect_url.clone()) else {
            return Ok(None);
        };
        if let Some(file) = &config.oidc_client_secret_file {
            read_secret(file).map_err(|error| invalid_setting("oidc_client_secret_file", &error))?;
        }
        let issuer = IssuerUrl::new(issuer).map_err(|error| invalid_setting("oidc_issuer", &error))?;
        let http = HttpClient::new(&issuer, config.oidc_ca_file.as_deref());
        Ok(Some(Provider {
            issuer,
            client_id: ClientId::new(config.oidc_client_id.clone()),
            secret_file: config.oidc_client_secret_file.clone(),
            redirect_url: RedirectUrl::new(redirect).map_err(|error| invalid_setting("oidc_redirect_url", &error))?,
            scopes: config.oidc_scopes.iter().filter(|it| *it != "openid").cloned().map(Scope::new).collect(),
            user_claim: config.oidc_user_claim.clone(),
            groups_claim: config.oidc_groups_claim.clone(),
            http: http.map_err(|error| invalid_setting("oidc_ca_file", &error))?,
            discovered: Mutex::default(),
        }))
    }

    async fn metadata(&self) -> Result<CoreProviderMetadata> {
        let mut discovered = self.discovered.lock().await;
        if let Some((outcome, _)) = discovered.as_ref().filter(|(_, until)| Instant::now() < *until) {
            return outcome.clone();
        }
        let outcome = CoreProviderMetadata::discover_async(self.issuer.clone(), &self.http).await;
        let outcome = outcome.map_err(|error| unavailable("discover `oidc_issuer`", &error));
        let lifetime = if outcome.is_ok() { METADATA_LIFETIME } else { FAILURE_LIFETIME };
        *discovered = Some((outcome.clone(), Instant::now() + lifetime));
        outcome
    }

    fn client(&self, metadata: CoreProviderMetadata, secret: Option<ClientSecret>) -> Client {
        let methods = metadata.token_endpoint_auth_methods_supported();
        let takes_basic = methods.is_none_or(|methods| methods.contains(&CoreClientAuthMethod::ClientSecretBasic));
        Client::from_provider_metadata(metadata, self.client_id.clone(), secret)
            .set_redirect_uri(self.redirect_url.clone())
            .set_auth_type(if takes_basic { AuthType::BasicAuth } else { AuthType::RequestBody })
    }

    async fn start(&self, Attempt { state, nonce, verifier }: Attempt) -> Result<String> {
        let metadata = self.metadata().await?;
        require_secure(metadata.authorization_endpoint().url().as_str())
            .map_err(|error| unavailable("start a login", &error))?;
        let (url, ..) = self
            .client(metadata, None)
            .authorize_url(CoreAuthenticationFlow::AuthorizationCode, move || state, move || nonce)
            .add_scopes(self.scopes.clone())
            .set_pkce_challenge(PkceCodeChallenge::from_code_verifier_sha256(&verifier))
            .url();
        Ok(url.into())
    }

    async fn finish(&self, attempt: Attempt, query: &str) -> Result<ExternalAccount> {
        let code = attempt.code(query, &self.issuer)?;
        let metadata = self.metadata().await?;
        let tokens = self.exchange(metadata.clone(), code, attempt.verifier).await?;
        // Only a real login gets this far, so the keys need no cache, and a rotation takes effect at once.
        let keys = CoreJsonWebKeySet::fetch_async(metadata.jwks_uri(), &self.http).await;
        let metadata = metadata.set_jwks(keys.map_err(|error| unavailable("fetch the signing keys", &error))?);
        let verified = self.verify_id_token(&metadata, &tokens, &attempt.nonce)?;
        let subject = verified.subject();
        let claims = json!(verified);
        let mut names = strings(&claims, &self.user_claim)?;
        let mut groups = strings(&claims, &self.groups_claim)?;
        // The specification lets a provider return claims only from its UserInfo endpoint.
        let client = self.client(metadata, None);
        if (names.is_none() || groups.is_none())
            && let Ok(request) = client.user_info(tokens.access_token().clone(), Some(subject.clone()))
        {
            let info: UserInfoClaims<OtherClaims, CoreGenderClaim> =
                request.request_async(&self.http).await.map_err(|error| unavailable("fetch the UserInfo", &error))?;
            let claims = json!(info);
            names = names.or(strings(&claims, &self.user_claim)?);
            groups = groups.or(strings(&claims, &self.groups_claim)?);
        }
        let name = names.into_iter().flatten().next().ok_or_else(|| {
            let claim = &self.user_claim;
            SignOnError::Refused(format!("the account has no `{claim}`; check `oidc_user_claim` and `oidc_scopes`"))
        })?;
        let issuer = self.issuer.as_str().to_owned();
        let subject = subject.as_str().to_owned();
        Ok(ExternalAccount { issuer, subject, name, groups: groups.unwrap_or_default() })
    }

    async fn exchange(
        &self,
        metadata: CoreProviderMetadata,
        code: AuthorizationCode,
        verifier: PkceCodeVerifier,
    ) -> Result<CoreTokenResponse> {
        let secret = self.secret_file.as_deref().map(read_secret).transpose();
        let secret = secret.map_err(|error| unavailable("read `oidc_client_secret_file`", &error))?;
        let client = self.client(metadata, secret);
        let request = client.exchange_code(code).map_err(|error| unavailable("redeem the code", &error))?;
        request.set_pkce_verifier(verifier).request_async(&self.http).await.map_err(|error| match error {
            RequestTokenError::ServerResponse(it) if *it.error() == CoreErrorResponseType::InvalidGrant => {
                SignOnError::Refused("the authorization code is invalid, used or expired; log in again".into())
            }
            error => unavailable("redeem the code", &error),
        })
    }

    /// Checks the ID token's signature, issuer, audience, expiry and nonce.
    fn verify_id_token(
        &self,
        metadata: &CoreProviderMetadata,
        tokens: &CoreTokenResponse,
        nonce: &Nonce,
    ) -> Result<IdTokenClaims<OtherClaims, CoreGenderClaim>> {
        let invalid = |reason: &str| SignOnError::Refused(format!("the ID token is invalid: {reason}"));
        let token = tokens.extra_fields().id_token().ok_or_else(|| invalid("the provider sent none"))?;
        // `CoreTokenResponse` keeps only the standard claims.
        let token = token.to_string().parse::<IdToken>().map_err(|error| invalid(&describe(&error)))?;
        // A verifier without the client secret accepts no symmetric signatures.
        let verifier = CoreIdTokenVerifier::new_public_client(
            self.client_id.clone(),
            self.issuer.clone(),
            metadata.jwks().clone(),
        )
        .set_allowed_algs(metadata.id_token_signing_alg_values_supported().clone())
        .set_other_audience_verifier_fn(|_| true);
        let claims = token.into_claims(&verifier, nonce).map_err(|error| invalid(&describe(&error)))?;
        // Other audiences are acceptable only if the token names this client as the one that it was issued to.
        let is_ours = claims.authorized_party().map_or(claims.audiences().len() == 1, |it| *it == self.client_id);
        if is_ours { Ok(claims) } else { Err(invalid("its `azp` claim must be `oidc_client_id`")) }
    }
}

impl IdentityProvider for Provider {
    fn authorization_url<'a>(&'a self, secret: &'a str) -> BoxFuture<'a, Result<String>> {
        Box::pin(self.start(Attempt::new(secret)))
    }

    fn verify<'a>(&'a self, secret: &'a str, query: &'a str) -> BoxFuture<'a, Result<ExternalAccount>> {
        Box::pin(self.finish(Attempt::new(secret), query))
    }
}

fn read_secret(file: &Path) -> io::Result<ClientSecret> {
    match std::fs::read_to_string(file)?.trim() {
        "" => Err(io::Error::other(format!("{} is empty", file.display()))),
        secret => Ok(ClientSecret::new(secret.to_owned())),
    }
}
