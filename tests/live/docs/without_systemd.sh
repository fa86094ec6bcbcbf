# The machines of the guides have no systemd. A guide that stops or starts a node loads this stand-in into its shell.

id quorumdns || useradd --system quorumdns

systemctl() {
    case "$*" in
    "stop quorumdns" | "disable --now quorumdns") qdns cluster down >/dev/null ;;
    "start quorumdns" | "enable --now quorumdns") qdns cluster up --detach >/dev/null ;;
    "restart quorumdns") systemctl stop quorumdns && systemctl start quorumdns ;;
    "reload quorumdns") kill -HUP "$(cat /var/lib/quorumdns/*.pid)" ;;
    "enable --now quorumdns-backup.timer") ;; # make check-deploy tests the timer
    *) return 1 ;;
    esac
}
