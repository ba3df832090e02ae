"""The split of the annotated clips by camera. Look at frames and choose settings on *tune* only; report both halves.

The split follows a rule that does not depend on any score, and must not change. Clips of one camera or scene
are in the same half in all sets. The three cameras that the bundled weights' training footage shows (highway, caviar1
and pets09-s2l1) went to *tune*. Then, set by set, each remaining camera went to the half with fewer clips, or to *tune*
at a tie: cameras with several clips first, the others in the order of the SHA-256 of their names.
"""

from __future__ import annotations

HALVES = {
    "tune": """
        birds caviar1 fall freeway highway peds
        canoe fixed_river zoominzoomout fixed_empty_yard
        flies-three pets09-s2l1 pets09-s2l2
        moving_drone_valley moving_red_kitchen_0 moving_red_kitchen_1 moving_red_kitchen_2 moving_rocky_trail
        bmx-trees camel car-roundabout cows dance-twirl dog drift-chicane drift-straight scooter-black soapbox
        dogs-jump flamingo
        cars2 cars4 cars6 gold-fish marple10 marple13 mbike-trick people2
        mot17-11 bolt
        flies-three-0 flies-three-1 pets09-s2l1-0 pets09-s2l1-1
    """,
    "check": """
        boats cavignal hallandmonitor highwayii ibmtest2
        office fixed_empty_office
        kitti-17 tud-campus mot17-02
        fixed_waving_tree moving_house_0 moving_house_1 moving_house_2 moving_house_3 moving_house_4
        blackswan breakdance car-shadow goat horsejump-high kite-surf libby motocross-jump paragliding-launch parkour
        bear boat
        cars1 cars9 marple1 marple3 marple9 marple12 tennis
        kitti-17-0 kitti-17-1 tud-campus-0 tud-campus-1
    """,
}
_RECORDINGS = {
    "tune": """
        7398 7434 9852 9866 9892 9908
        airplane048 bird019 helicopter011 bird001 bird036 helicopter001 i580 chute 0016e5
        field vex s5 s1 reptile03 bear05 cheetah06 reptile07
    """,
    "check": """
        7117 7393 7482 7585 9898
        drone001 drone021 airplane007 drone043 close
        cup s3 bear04 penguin04 cheetah05 penguin03
    """,
}
"""The first word of a clip's name in the underwater sets and in ``FIELDS``, which counts as its camera."""
UNDERWATER = """
    7117_caranx_sexfasciatus_juvenile_0000 7117_caranx_sexfasciatus_juvenile_0120 7117_caranx_sexfasciatus_juvenile_0199
    7117_caranx_sexfasciatus_juvenile_0245 7117_caranx_sexfasciatus_juvenile_0345 7117_caranx_sexfasciatus_juvenile_0978
    7117_caranx_sexfasciatus_juvenile_1060 7117_caranx_sexfasciatus_juvenile_1395 7393_f1_0019 7434_f1_0075 7434_f1_0257
    7434_f1_0516 7434_f1_0606 7434_f1_0707 7434_f1_0791 7434_f1_0848 7434_f1_1018 7434_f2_0000 7482_f1_0015 7482_f2_0090
    7482_f2_0342 7585_f1_0001 9852_acanthopagrus_palmaris_0000 9866_acanthopagrus_and_caranx_0026
    9866_acanthopagrus_and_caranx_0149 9892_acanthopagrus_palmaris_0020 9892_caranx_0000
    9898_acanthopagrus_palmaris_0027
"""
UNDERWATER_EMPTY = """
    7117_no_fish_2_0000 7393_nf2_0000 7393_nf2_1506 7398_nf2_0096 7434_nf2_0000 7434_nf3_0000 7482_nf1_0000
    7585_nf2_0000 9852_no_fish_2_0000 9866_no_fish_0000 9892_no_fish_2_0000 9898_no_fish_0001 9908_no_fish_2_0000
"""
FIELDS = {
    "sky": "airplane048_0010 bird019_0010 drone001_0010 drone021_0010 helicopter011_0010",
    "sky-thermal": "airplane007_0010 bird001_0010 bird036_0010 drone001_0010 drone043_0010 helicopter001_0010",
    "congestion": "i580_0000 i580_0122 i580_0244 i580_0366",
    "cattle": "chute_0030 chute_0120 chute_0210 chute_0300 chute_3109 close_3402 close_3460",
    "dashcam": "0016e5_0000 0016e5_0035",
    "mice": "cup_0100 cup_0400 field_3400 field_3800",
    "robots": "vex_1000 vex_1200 vex_1400",
    "microscopy": "s1_0001 s3_0001 s5_0001",
    "wildlife": """
        bear04_0000 bear05_0000 cheetah05_0000 cheetah06_0000 penguin03_0000 penguin04_0000
        reptile03_0000 reptile07_0000
    """,
}
HALF_OF = {name: half for half, names in HALVES.items() for name in names.split()} | {
    name: half
    for half, recordings in _RECORDINGS.items()
    for name in " ".join([UNDERWATER, UNDERWATER_EMPTY, *FIELDS.values()]).split()
    if name.partition("_")[0] in recordings.split()
}
