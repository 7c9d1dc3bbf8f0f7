//! What a restore needs from the archive, and from the scratch server that holds the restored copy.

use bloodraven_gtid::GtidSet;
use bloodraven_ports::OutsideDonor;
use bloodraven_types::Group;
use bloodraven_types::lineage::LineageEntry;

use super::attempt::Attempt;
use super::error::Result;
use super::site::Site;

/// One point of an archive. None of these calls changes a site's data, role or channel.
pub trait Backup<A: Attempt>: Sync {
    /// A running server with the data of that point.
    type Donor: Send;
    /// A server's accounts.
    type Accounts: Send;

    /// The transactions up to that point.
    fn transactions(&self) -> &GtidSet;

    /// Fails unless the group may continue the archive.
    fn check_ownership(&self) -> impl Future<Output = Result<()>> + Send;

    /// Fails if the archive's former group has written to it since [`Self::check_ownership`].
    fn check_abandoned(&self) -> impl Future<Output = Result<()>> + Send;

    /// Fails if the site could not start with the backup's files.
    fn check_settings(&self, site: &Site<'_, A>) -> impl Future<Output = Result<()>> + Send;

    /// Makes those refusals of [`Self::check_room`] and [`Self::archive`] that are foreseeable, which saves a rebuild and an outage.
    fn check_early(
        &self,
        group: &Group,
        sites: &[Site<'_, A>],
        present: &GtidSet,
    ) -> impl Future<Output = Result<()>> + Send;

    /// Reads the accounts with the replication account, which a closed site does not admit.
    fn read_accounts(&self, site: &Site<'_, A>) -> impl Future<Output = Result<Self::Accounts>> + Send;

    /// Rebuilds the copy with the marker, unless an earlier attempt has left it, possibly with the `reserved` GTIDs.
    fn start_donor(
        &self,
        marker: &GtidSet,
        reserved: &GtidSet,
        needs_guard: bool,
    ) -> impl Future<Output = Result<Self::Donor>> + Send;

    /// Fails unless each site has room for a clone.
    fn check_room(&self, donor: &Self::Donor) -> impl Future<Output = Result<()>> + Send;

    /// Has the site begin a clone that stores nothing. Returns false if it is busy with another clone.
    fn rehearse(&self, donor: &mut Self::Donor, site: &Site<'_, A>) -> impl Future<Output = Result<bool>> + Send;

    /// Whether sites may get the copy's data from each other, after writes have resumed.
    fn allows_reclones(&self, donor: &Self::Donor, sites: &[Site<'_, A>]) -> impl Future<Output = Result<bool>> + Send;

    /// Gives the copy the group's current accounts.
    fn adopt(&self, donor: &mut Self::Donor, accounts: Self::Accounts) -> impl Future<Output = Result<()>> + Send;

    /// Waits until another restore could bring the `present` transactions back, unless the request accepts their loss.
    fn archive(&self, group: &Group, present: &GtidSet) -> impl Future<Output = Result<()>> + Send;

    /// Gives the copy the GTIDs that it lacks of `expected`, as purged ones.
    fn reserve_gtids(&self, donor: &mut Self::Donor, expected: &GtidSet) -> impl Future<Output = Result<()>> + Send;

    /// Prepares the copy to be cloned by this site, and returns its address and account.
    fn offer(&self, donor: &mut Self::Donor, site: &Site<'_, A>) -> impl Future<Output = Result<OutsideDonor>> + Send;

    /// Begins the archive's next timeline unless an earlier attempt has, and returns the lineage that continues it.
    fn begin_timeline(
        &self,
        purged: &GtidSet,
        primary: LineageEntry,
    ) -> impl Future<Output = Result<Vec<LineageEntry>>> + Send;
}
