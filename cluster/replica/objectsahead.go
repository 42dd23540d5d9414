package replica

// A takeover can keep objects that are ahead of its log (makeWhole). Until it has numbered an
// entry, another copy may have the same log and other objects. The next takeover must therefore
// compare the objects (R19).

// flagAhead, in an answer to KindActivate, says that the copy is in that state. Releases up to 0.9
// neither set nor read it.
const flagAhead = 2
