//! Known bugs of the import, with which mirrors and restores keep their source's offsets.

bank! {
    /// A leader appends an ordinary batch during an import, at an offset of the source.
    AcceptWriteDuringImport: on replication [InconsistentOffset],

    /// The marker of a local transaction takes an offset during an import.
    AppendMarkerDuringImport: on replication [InconsistentOffset],

    /// A leader accepts an import after the promotion of its topic.
    ImportAfterPromotion: on replication [InconsistentOffset],

    /// A leader checks for the promotion when an import arrives, and not when it appends it.
    CheckPromotionOnArrival: on replication [InconsistentOffset, Unexplained],

    /// The progress that a late mirror saves turns a promoted topic into an imported one again.
    ResumePromotedImport: on replication [Fencing],

    /// A leader acknowledges an import before it is committed.
    AcknowledgeUncommittedImport: on replication [Lost],

    /// A leader appends a repeated import again, at new offsets.
    RenumberRepeatedImport: on replication [InconsistentOffset],

    /// A leader imports a producer id that the cluster may also give to a producer of its own.
    ImportLocalProducerId: on replication [InconsistentOffset],
}
