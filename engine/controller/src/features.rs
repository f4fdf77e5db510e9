//! Feature levels (KIP-584). A level is raised only when all brokers and voters support it.

use crate::controller::Controller;
use metadata::features::{FEATURES, KRAFT_VERSION, METADATA_VERSION};
use model::ErrorCode;
use wire::messages::{
    FeatureUpdate, UpdateFeaturesRequest, UpdateFeaturesResponse, UpdatedFeature,
};
use wire::metadata_records::{FeatureLevelRecord, MetadataRecord, SupportedFeature};

/// The upgrade type that does not permit a downgrade.
const UPGRADE: i8 = 1;

impl Controller {
    /// Updates feature levels atomically: one rejected update rejects the request. Among the
    /// controllers only `voters` must support a level, because the others may be decommissioned.
    pub fn update_features(
        &mut self,
        request: &UpdateFeaturesRequest,
        voters: &[i32],
    ) -> UpdateFeaturesResponse {
        if let Some(why) =
            request.feature_updates.iter().find_map(|one| self.rejection_reason(one, voters))
        {
            return UpdateFeaturesResponse {
                error_code: ErrorCode::InvalidUpdateVersion.code(),
                error_message: Some(why),
                ..Default::default()
            };
        }
        let level = |one: &FeatureUpdate| {
            MetadataRecord::FeatureLevelRecord(FeatureLevelRecord {
                name: one.feature.clone(),
                feature_level: one.max_version_level,
            })
        };
        if !request.validate_only {
            self.write(request.feature_updates.iter().map(level).collect::<Vec<_>>());
        }
        let result = |one: &FeatureUpdate| UpdatedFeature {
            feature: one.feature.clone(),
            ..Default::default()
        };
        let results = request.feature_updates.iter().map(result).collect();
        UpdateFeaturesResponse { results, ..Default::default() }
    }

    fn rejection_reason(&self, update: &FeatureUpdate, voters: &[i32]) -> Option<String> {
        let (name, level) = (&update.feature, update.max_version_level);
        if self.is_standalone {
            let why = || format!("a standalone broker cannot set {name} to level {level}");
            return (self.state.features.get(name) != Some(&level)).then(why);
        }
        let Some((_, min, max)) = FEATURES.iter().find(|(known, ..)| known == name) else {
            return Some(format!("the controllers do not support the feature {name}"));
        };
        if !(*min..=*max).contains(&level) {
            return Some(format!("the controllers support {name} {min} to {max}, not {level}"));
        }
        let before = self.state.features.get(name).copied().unwrap_or(0);
        let may_go_down = update.allow_downgrade || update.upgrade_type != UPGRADE;
        if level < before
            && (!may_go_down || [METADATA_VERSION, KRAFT_VERSION].contains(&name.as_str()))
        {
            return Some(format!(
                "{name} is at level {before} and cannot be downgraded to {level}"
            ));
        }
        let lacks = |features: &[SupportedFeature]| {
            let claimed = features.iter().find(|one| one.name == *name);
            let known =
                claimed.map_or(0..=0, |one| one.min_supported_version..=one.max_supported_version);
            !known.contains(&level)
        };
        let mut voting = voters.iter().filter_map(|id| self.state.controllers.get(id));
        if let Some(one) = voting.find(|one| lacks(&one.features)) {
            let id = one.controller_id;
            return Some(format!("controller {id} does not support {name} {level}: upgrade it"));
        }
        let broker = self.state.brokers.values().find(|one| lacks(&one.features))?;
        Some(format!(
            "broker {} does not support {name} {level}: upgrade it, or unregister it if it is \
             gone",
            broker.broker_id
        ))
    }
}
