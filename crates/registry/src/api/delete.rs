//! Deletion. A soft one hides versions, whose ids still resolve. A permanent one must follow a soft one.

use ottla_metadata::authorizer::AclOperation;
use serde_json::{Value, json};

use super::settings::Mode;
use super::{ApiError, Call, Code};
use crate::record::{Key, Setting, Version};
use crate::subject;

impl Call<'_> {
    /// Deletes all versions of a subject, and returns their numbers.
    pub(super) fn delete_subject(&mut self, name: &str) -> Result<Value, ApiError> {
        let subject = self.subject(name, AclOperation::Delete)?;
        let versions = self.versions(&subject, true)?;
        Mode::of(self.state, &subject).check_writable(&subject)?;

        let live: Vec<_> = versions.iter().copied().filter(|version| !version.is_deleted).collect();
        let deleted = match (self.target.is_set("permanent"), live.is_empty()) {
            (true, true) => {
                self.remove(&versions)?;
                versions
            }
            (true, false) => {
                let message =
                    format!("Subject '{subject}' was not deleted first before being permanently deleted");
                return Err(Code::SubjectNotSoftDeleted.error(message));
            }
            (false, true) => {
                let message =
                    format!("Subject '{subject}' was soft deleted.Set permanent=true to delete permanently");
                return Err(Code::SubjectSoftDeleted.error(message));
            }
            (false, false) => {
                self.check_unreferenced(&live, |referrer| !referrer.is_deleted)?;

                // Compaction keeps only the subject's last record of this kind. So the record names the last
                // of all versions, to cover those of an earlier deletion too.
                let value = json!({ "subject": subject, "version": versions.last().map(|last| last.number) });
                self.records
                    .push(Key::DeleteSubject(subject.as_str().into()).record(&value, &self.caller.user));

                self.remove_settings(&subject);
                live
            }
        };

        Ok(deleted.iter().map(|version| version.number).collect())
    }

    /// Deletes the version that `text` names, and returns its number.
    pub(super) fn delete_version(&mut self, name: &str, text: &str) -> Result<Value, ApiError> {
        let subject = self.subject(name, AclOperation::Delete)?;

        // In a soft deletion, `latest` means the latest live version. A number also finds a soft-deleted one,
        // so that the error can say that it is deleted.
        let is_permanent = self.target.is_set("permanent");
        let is_numbered = text.parse().is_ok_and(|number: i32| number > 0);
        let version = self.version(&subject, text, is_permanent || is_numbered)?;
        Mode::of(self.state, &subject).check_writable(&subject)?;

        let label = format!("Subject '{subject}' Version {}", version.number);
        match (is_permanent, version.is_deleted) {
            (true, true) => self.remove(&[version])?,
            (true, false) => {
                let message = format!("{label} was not deleted first before being permanently deleted");
                return Err(Code::VersionNotSoftDeleted.error(message));
            }
            (false, true) => {
                let message = format!("{label} was soft deleted.Set permanent=true to delete permanently");
                return Err(Code::VersionSoftDeleted.error(message));
            }
            (false, false) => {
                self.check_unreferenced(&[version], |referrer| !referrer.is_deleted)?;
                self.records.push(Version { is_deleted: true, ..version.clone() }.record());

                // The state does not include this request yet, so the one live version is the deleted one.
                if self.versions(&subject, false)?.len() == 1 {
                    self.remove_settings(&subject);
                }
            }
        }

        Ok(version.number.into())
    }

    /// Removes versions of one subject for good.
    fn remove(&mut self, versions: &[&Version]) -> Result<(), ApiError> {
        // The id of a soft-deleted referrer still resolves, and a later version with the same number would
        // change its meaning.
        self.check_unreferenced(versions, |_| true)?;

        // Compaction will remove the records that have these ids. Without a record of the highest id, the
        // registry could then assign them again.
        let context = versions.first().map_or(subject::DEFAULT_CONTEXT, |first| first.context());
        let highest = json!({ "id": self.highest_id(context) });
        self.records.push(Key::HighestId(context.into()).record(&highest, &self.caller.user));

        self.records.extend(versions.iter().flat_map(|version| self.state.tombstones(&version.key())));
        Ok(())
    }

    /// Errors: a version outside of `versions` refers to one of them, and `counts` returns `true` for that
    /// referrer. `versions` must be of one subject, and sorted by number.
    fn check_unreferenced(
        &self,
        versions: &[&Version],
        counts: fn(&Version) -> bool,
    ) -> Result<(), ApiError> {
        for version in versions {
            let is_included = |referrer: &Version| {
                referrer.subject == version.subject
                    && versions.binary_search_by_key(&referrer.number, |included| included.number).is_ok()
            };

            let mut referrers = self.state.referrers(version);
            if let Some(referrer) = referrers.find(|referrer| counts(referrer) && !is_included(referrer)) {
                // The message must not name a subject that the user may not see.
                let name = if self.sees(referrer) {
                    format!("version {} of {}", referrer.number, referrer.subject)
                } else {
                    format!("the schema {}", referrer.id)
                };
                let how = if referrer.is_deleted { " permanently" } else { "" };
                return Err(Code::StillReferenced.error(format!(
                    "One or more references exist to version {} of {}: first delete {name}{how}",
                    version.number, version.subject
                )));
            }
        }

        Ok(())
    }

    /// Removes the settings of a subject that loses its last version.
    fn remove_settings(&mut self, subject: &str) {
        for kind in [Setting::Config, Setting::Mode] {
            if self.state.setting(kind, subject).is_some() {
                self.records.extend(self.state.tombstones(&Key::Setting(kind, subject.into())));
            }
        }
    }
}
