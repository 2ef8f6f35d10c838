package leasemodel

// rules removes rules from the protocol, to show that they are needed. The zero value removes none.
type rules struct {
	ackBeforeCommit   bool // the broker is acked when a message arrives
	storeUnseen       bool // a redelivery is stored without a look at the ledger
	storeActive       bool // a row is stored as active whatever its ordering key has
	leaseHeld         bool // a row is stored leased although its ordering key is held
	lookBeforeStore   bool // an ordering key is read before its lock is had: in one statement with it, or at REPEATABLE READ
	lookBeforeMakeDue bool // the same when the active row completes
	claimLocked       bool // a claim does not heed row locks
	claimUncounted    bool // attempts are counted when they fail
	leasesStay        bool // only rows without an owner are claimed
	fenceByOwner      bool // a fence compares owners only
	fenceByAttempts   bool // a fence compares attempts, which requeue and give back reset, and not leases
	completeUnfenced  bool
	failUnfenced      bool
	renewUnfenced     bool
	inTxUnfenced      bool
	effectBeforeLock  bool // InTx runs the handler's writes in another transaction than its own
	inTxUnlocked      bool // InTx reads the row without locking it
	trustClaim        bool // InTx does not look at the ledger again
	deleteInTx        bool // the row leaves with the effect, not with the Ack
	giveBackTaken     bool // a message is given back although a handler took it
	forgetCount       bool // a failed attempt is not counted
	deleteDead        bool // a message that had its last attempt is deleted
	discardOpen       bool // discarding does not mark the event as processed
	stayAtComplete    bool // nobody is made due when the active row completes
	stayAtDeath       bool // or dies
	stayAtFailure     bool // or fails while a requeued row waits
	stayAtDiscard     bool // or a blocking dead letter is discarded
	stayAtCancel      bool // or the active row is cancelled
	blockIgnored      bool // a row is made due beside a blocking dead letter
	cancelLocked      bool // cancelling does not heed row locks
	makeNewestDue     bool // the wrong row is made due
	requeueActive     bool // a requeued row does not look at its ordering key
	boundPast         bool // a worker looks into the ordering key from behind the message that it had last
	boundRequeued     bool // also if that one was requeued, and so is not in the order of storing
	requeuedUnseen    bool // requeued rows are looked for from there on, too, as all others
	requeuedAttempted bool // or once they were attempted again
	waitLeased        bool // requeueing has wait the active row though it is leased
	waitExpired       bool // or though it has an owner whose lease ended
	dropExhausted     bool // a row claimed too often is neither handed out nor marked dead, and stays out of claims
	takeOverLocked    bool // the same-transaction mode does not heed locks
	takeOverUnchecked bool // or what became of the ledger row before it had the lock
	takeOverDeletes   bool // the row leaves with the effect, before outputs are published
	ackUnpublished    bool // a duplicate is acked although outputs of its first handling were never published
}
