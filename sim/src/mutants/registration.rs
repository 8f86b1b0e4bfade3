//! Known bugs of broker registration.

bank! {
    /// A replica whose broker may have lost records in a crash stays eligible to lead. (KIP-966, KAFKA-15586.) It is elected without what
    /// was acknowledged.
    TrustUncleanStart: on 3 [Lost, InconsistentOffset, HighWatermarkRegressed, Fencing],

    /// A broker registers with the epoch of its former life though a log was damaged, or lost what was flushed loosely. (KIP-966.) It stays
    /// eligible, and is elected without what was acknowledged.
    ClaimFormerEpoch: on 3 [Lost, InconsistentOffset, HighWatermarkRegressed],

    /// A broker whose logs are whole says that it has lost nothing, without asking its list of incarnations: an earlier start may have
    /// lost something, and died before it registered. (KIP-966.)
    TrustWholeLogs: on 3 [Lost, InconsistentOffset, HighWatermarkRegressed]
        missed "a broker must lose loosely flushed records, die again before it registers, and still be eligible: one seed of some hundreds",
}
