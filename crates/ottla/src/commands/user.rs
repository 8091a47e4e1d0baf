//! `ottla user`: manages the SCRAM credentials of users.

mod client_config;

use std::io::Write;
use std::process::ExitCode;

use anyhow::{bail, ensure};
use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use ottla_client::{AclFilter, Admin, Sasl, ScramCredential, ScramMechanism};
use ottla_reports::json::Credential;
use serde_json::json;

use super::output::{align_right, print_json, print_table, table};
use super::{lookup, password};
use crate::cli::{ClusterOptions, PasswordOptions, UserArgs, UserCommand};
use crate::commands::terminal;

/// Runs `ottla user`.
pub async fn run(args: UserArgs) -> anyhow::Result<ExitCode> {
    let client = super::connect(&args.cluster, super::BRIEF_WAIT).await?;
    let users = Users { admin: client.admin(), cluster: args.cluster, is_json: args.output.json };
    let result = users.run(args.command).await.map_err(super::explain_timeout);
    super::close(&client).await;
    result.map(|()| ExitCode::SUCCESS)
}

struct Users {
    admin: Admin,
    cluster: ClusterOptions,
    is_json: bool,
}

impl Users {
    async fn run(&self, command: UserCommand) -> anyhow::Result<()> {
        let credentials = self.admin.describe_scram_credentials().await?;
        let mechanisms_of = |user: &str| -> Vec<ScramMechanism> {
            credentials
                .iter()
                .filter(|credential| credential.user == user)
                .map(|credential| credential.mechanism)
                .collect()
        };
        let unknown =
            |user: &str| lookup::unknown("user", user, credentials.iter().map(|credential| &credential.user));

        match command {
            UserCommand::Create(options) => {
                let user = &options.user;
                if !mechanisms_of(user).is_empty() {
                    bail!("user `{user}` already exists; `ottla user alter` changes its password");
                }
                self.create(&options).await
            }
            UserCommand::Alter { options, create: true } if mechanisms_of(&options.user).is_empty() => {
                self.create(&options).await
            }
            UserCommand::Alter { options, .. } => {
                let user = &options.user;
                let existing = mechanisms_of(&options.user);
                ensure!(!existing.is_empty(), "{}\n  `ottla user create` creates a user.", unknown(user));
                let verb = options.mode.select("Changed the password of", "Would change the password of");

                // A mechanism that is left out would keep the previous password valid.
                let added = options.mechanism.iter().filter(|mechanism| !existing.contains(mechanism));
                let mechanisms = existing.iter().chain(added).copied().collect();
                self.set_password(&options, mechanisms, verb).await
            }
            UserCommand::Config(options) => {
                let mechanisms = mechanisms_of(&options.user);
                if mechanisms.is_empty() {
                    bail!(
                        "{}\n  Only SCRAM users can be looked up, not those of PLAIN, OAuth or TLS.",
                        lookup::unknown(
                            "SCRAM user",
                            &options.user,
                            credentials.iter().map(|entry| &entry.user)
                        )
                    );
                }
                self.print_client_config(&options, &mechanisms)
            }
            UserCommand::List => self.list(&credentials),
            UserCommand::Delete { users, allow_self, confirmation } => {
                let mode = confirmation.mode;
                if let Some(user) = users.iter().find(|user| mechanisms_of(user).is_empty()) {
                    return Err(unknown(user));
                }
                if !allow_self {
                    self.check_not_logged_in(&users)?;
                }

                confirmation.confirm(&format!("Delete the passwords of {}?", users.join(", ")))?;
                if !mode.is_dry_run {
                    let mut deleted: Vec<_> =
                        credentials.iter().filter(|credential| users.contains(&credential.user)).collect();
                    deleted.sort_by_key(|credential| self.is_own_mechanism(credential.mechanism));
                    for credential in deleted {
                        self.admin.delete_scram_credential(&credential.user, credential.mechanism).await?;
                    }
                }

                for user in &users {
                    self.warn_about_acls(user).await;
                }

                if self.is_json {
                    print_json(&json!({ "deleted": users }))?;
                } else {
                    let done = mode.select("Deleted", "Would delete");
                    for user in &users {
                        writeln!(terminal::stdout(), "{done} user `{user}`.")?;
                    }
                }

                mode.finish();
                Ok(())
            }
        }
    }

    async fn create(&self, options: &PasswordOptions) -> anyhow::Result<()> {
        ensure!(!options.user.starts_with("User:"), "give the name without `User:`");
        let verb = options.mode.select("Created", "Would create");
        let mut mechanisms = options.mechanism.clone();
        if mechanisms.is_empty() {
            mechanisms = vec![ScramMechanism::Sha256, ScramMechanism::Sha512];
        }
        self.set_password(options, mechanisms, verb).await
    }

    /// Errors: this command has logged in as one of `users`.
    fn check_not_logged_in(&self, users: &[String]) -> anyhow::Result<()> {
        let sasl = &self.admin.client().options().connection.sasl;
        let Some(own) = sasl.as_ref().and_then(Sasl::user) else { return Ok(()) };
        ensure!(
            !users.iter().any(|user| user == own),
            "this command is logged in as `{own}`, so deleting that user would lock you out\n  Log in as \
             another administrator, or add --allow-self."
        );
        Ok(())
    }

    /// Returns `true` if this command has logged in with `mechanism`. If it has logged in as the user that it
    /// changes, the change of that credential ends its connections, so that change must be the last.
    fn is_own_mechanism(&self, mechanism: ScramMechanism) -> bool {
        let sasl = &self.admin.client().options().connection.sasl;
        sasl.as_ref().is_some_and(|sasl| sasl.mechanism() == mechanism.name())
    }

    /// Warns if ACLs name a deleted user, because a new user with that name would have those rights.
    async fn warn_about_acls(&self, user: &str) {
        let filter = AclFilter { principal: Some(format!("User:{user}")), ..AclFilter::default() };
        // The request fails on a cluster without an authorizer.
        if self.admin.describe_acls(&filter).await.is_ok_and(|acls| !acls.is_empty()) {
            eprintln!(
                "warning: ACLs still name `{user}`; `ottla acl remove {user} --all` removes them\n  That \
                 stops the delay topics, dead letters and tables that this user has set up. First set their \
                 config ottla.flow.user to another user."
            );
        }
    }

    /// Sets the password of `options` for `mechanisms`.
    async fn set_password(
        &self,
        options: &PasswordOptions,
        mechanisms: Vec<ScramMechanism>,
        verb: &str,
    ) -> anyhow::Result<()> {
        let user = &options.user;

        let mut generated = None;
        if !options.mode.is_dry_run {
            let password = if options.generate_password {
                let mut random = [0; 24];
                getrandom::fill(&mut random)?;
                URL_SAFE_NO_PAD.encode(random)
            } else {
                password::for_new_credential(user, options.password_file.as_deref())?
            };

            // Brokers reject a request that changes one user twice, so each mechanism has its own request.
            let mut ordered = mechanisms.clone();
            ordered.sort_by_key(|mechanism| self.is_own_mechanism(*mechanism));
            for mechanism in ordered {
                let credential =
                    ScramCredential { user: user.clone(), mechanism, iterations: options.iterations };
                self.admin.set_scram_credential(&credential, &password).await?;
            }
            if options.generate_password {
                generated = Some(password);
            }
        }

        let names: Vec<_> = mechanisms.iter().map(|mechanism| mechanism.name()).collect();
        if self.is_json {
            print_json(&json!({ "user": user, "mechanisms": names, "password": generated }))?;
        } else {
            let mut out = terminal::stdout();
            writeln!(out, "{verb} user `{user}` ({}).", names.join(", "))?;
            if let Some(password) = generated {
                writeln!(out, "Password: {password}")?;
            }
        }

        options.mode.finish();
        Ok(())
    }

    fn list(&self, credentials: &[ScramCredential]) -> anyhow::Result<()> {
        if self.is_json {
            return Ok(print_json(
                &credentials.iter().map(|credential| json!(Credential::from(credential))).collect(),
            )?);
        }

        let mut table = table(&["USER", "MECHANISM", "ITERATIONS"]);
        for credential in credentials {
            table.add_row([
                credential.user.as_str(),
                credential.mechanism.name(),
                &credential.iterations.to_string(),
            ]);
        }
        align_right(&mut table, &[2]);
        Ok(print_table(&table)?)
    }
}
