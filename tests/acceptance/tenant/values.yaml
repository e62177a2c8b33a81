# Any image with sh and sleep.
image: busybox:1.37
