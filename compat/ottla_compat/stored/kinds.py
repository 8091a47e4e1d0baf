"""All kinds of state that the archives hold."""

from ottla_compat.stored import features, groups, logs, settings
from ottla_compat.stored.kind import Kind
from ottla_compat.stored.node import knows

# In the order of writing. They are checked in the reverse order, because the members' sessions are short.
KINDS: list[type[Kind]] = [
    settings.FeatureLevels,
    settings.Configs,
    settings.UsersAndAcls,
    settings.Quotas,
    settings.DelegationTokens,
    logs.Records,
    logs.Compaction,
    logs.Producers,
    logs.RemoteSegments,
    groups.GroupOffsets,
    groups.ShareState,
    features.Schemas,
    features.SchemaMirror,
    features.DeadLetters,
    features.ConditionalAppend,
    features.Mirrors,
    features.Trash,
    features.Tables,
    features.AuditLog,
    features.UsageHistory,
    features.Delays,
    logs.Transactions,
    groups.GroupMembers,
]


def kinds_of(commit: str) -> list[type[Kind]]:
    """Returns the kinds that `commit` has stored."""
    return [kind for kind in KINDS if knows(commit, kind.since)]
