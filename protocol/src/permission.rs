//! The permissions that requests need, and the resources that they apply to. Brokers and gateways
//! use the same terms.

use crate::bounded::Text;
use crate::ids::TopicId;

/// What a principal needs for a request, a stream or an HTTP route.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Permission {
    /// Open a session on the client plane.
    Connect,
    /// See topics, their partitions and leaders.
    Describe,
    /// Create a topic.
    Create,
    /// Change a topic.
    Alter,
    /// Delete a topic.
    Delete,
    /// Obtain a producer id.
    InitProducer,
    /// Publish to a topic.
    Publish,
    /// Subscribe to a topic.
    Subscribe,
    /// Read a topic's history.
    Read,
    /// Change the positions of a consumer group, or delete it.
    ManageGroup,
    /// See the status of brokers and partitions.
    DescribeCluster,
    /// Change the cluster: its brokers, and the replicas and leaders of partitions.
    ManageCluster,
    /// See consumer groups and their lag.
    DescribeGroup,
    /// Exchange a join token for a certificate.
    Join,
    /// Read what only a backup needs: the stored state of partitions, the definitions of consumer
    /// groups, and the revocations.
    Backup,
}

impl Permission {
    /// Every permission.
    pub const ALL: [Self; 15] = [
        Self::Connect,
        Self::Describe,
        Self::Create,
        Self::Alter,
        Self::Delete,
        Self::InitProducer,
        Self::Publish,
        Self::Subscribe,
        Self::Read,
        Self::ManageGroup,
        Self::DescribeCluster,
        Self::ManageCluster,
        Self::DescribeGroup,
        Self::Join,
        Self::Backup,
    ];

    /// Completes the sentence "PRINCIPAL may not ..", before the name of a topic if the permission
    /// concerns one.
    pub const fn verb(self) -> &'static str {
        match self {
            Self::Connect => "connect",
            Self::Describe => "see",
            Self::Create => "create",
            Self::Alter => "change",
            Self::Delete => "delete",
            Self::InitProducer => "publish",
            Self::Publish => "publish to",
            Self::Subscribe => "subscribe to",
            Self::Read => "read",
            Self::ManageGroup => "change consumer groups of",
            Self::DescribeCluster => "see the status of the cluster",
            Self::ManageCluster => "change the cluster",
            Self::DescribeGroup => "see consumer groups of",
            Self::Join => "join the cluster",
            Self::Backup => "back up",
        }
    }

    /// The name in metrics, and that of a stream in the audit log.
    pub const fn name(self) -> &'static str {
        match self {
            Self::Connect => "connect",
            Self::Describe => "describe",
            Self::Create => "create",
            Self::Alter => "alter",
            Self::Delete => "delete",
            Self::InitProducer => "init_producer",
            Self::Publish => "publish",
            Self::Subscribe => "subscribe",
            Self::Read => "read_history",
            Self::ManageGroup => "manage_group",
            Self::DescribeCluster => "describe_cluster",
            Self::ManageCluster => "manage_cluster",
            Self::DescribeGroup => "describe_group",
            Self::Join => "join",
            Self::Backup => "backup",
        }
    }
}

/// One use of a permission.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Access<'a> {
    /// What the principal needs.
    pub permission: Permission,
    /// A topic, or a pattern with `*`: then all topics that it matches. `None`: some topic, or the
    /// cluster.
    pub topic: Option<&'a str>,
    /// A consumer group, whose name a rule may reserve.
    pub group: Option<&'a str>,
}

impl<'a> Access<'a> {
    /// The use of a permission on some topic, or on the cluster.
    pub const fn to(permission: Permission) -> Self {
        Self {
            permission,
            topic: None,
            group: None,
        }
    }

    /// The use of the permission on this topic, or on all that a pattern matches.
    #[must_use]
    pub const fn on(self, topic: &'a str) -> Self {
        let topic = Some(topic);
        Self { topic, ..self }
    }

    /// The use of the permission for a consumer group.
    #[must_use]
    pub const fn in_group(self, group: &'a str) -> Self {
        let group = Some(group);
        Self { group, ..self }
    }
}

/// The topic and the consumer group that a request names.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Resource<'a> {
    /// The name of the topic.
    pub topic: Option<&'a str>,
    /// The id of the topic, if the request has no name.
    pub topic_id: Option<TopicId>,
    /// The name of the consumer group.
    pub group: Option<&'a str>,
}

impl<'a> Resource<'a> {
    pub(crate) const NONE: Self = Self {
        topic: None,
        topic_id: None,
        group: None,
    };

    pub(crate) fn topic(name: &'a Text<128>) -> Self {
        let topic = Some(name.as_str());
        Self {
            topic,
            ..Self::NONE
        }
    }

    /// An empty name stands for all groups.
    pub(crate) fn group(name: &'a Text<128>) -> Self {
        let group = Some(name.as_str()).filter(|name| !name.is_empty());
        Self {
            group,
            ..Self::NONE
        }
    }

    /// An empty name stands for the topics that the group consumes.
    pub(crate) fn in_topic(self, name: &'a Text<128>) -> Self {
        let topic = Some(name.as_str()).filter(|name| !name.is_empty());
        Self { topic, ..self }
    }

    pub(crate) const fn in_topic_with_id(self, id: TopicId) -> Self {
        let topic_id = Some(id);
        Self { topic_id, ..self }
    }
}
