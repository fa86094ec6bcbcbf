# `qdns restore FILE` runs until the reader stops it. A guide loads this into its shell to do that at the right moment.

qdns() {
    if [ "$1" != restore ]; then
        command qdns "$@"
        return
    fi
    env QDNS_LOG_FORMAT=console qdns "$@" >restore.log 2>&1 &
    while kill -0 $! && ! grep -qs restore.finished restore.log; do sleep 0.1; done
    kill $!
    cat restore.log
    wait $!
}
