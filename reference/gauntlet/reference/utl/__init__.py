"""Python versions of etcdutl and etcd's dump programs, which work on the files of a stopped member.

`commands.py` has a function for each command of `gauntlet utl`. Options, what is printed on stdout and exit
codes are those of etcd 3.7.4.
"""
